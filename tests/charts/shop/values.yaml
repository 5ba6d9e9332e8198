image: hanse.local/web:1
replicas: 2
color: blue
# Enable the hook Jobs and the test Pod, which need real nodes.
jobs: true
# The exit code of the post-upgrade Job. Set it to make the hook fail.
migration: "true"
