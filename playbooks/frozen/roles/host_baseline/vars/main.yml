---
# What the other roles depend on: users, directories, kernel modules and settings, and the current release.
# Requires: hanse_release, the digest of a release that is already unpacked below /opt/hanse/releases.

host_baseline_declaration:
  role: host_baseline
  users: "{{ host_baseline_users.cluster if host_baseline_runs_pods else host_baseline_users.federation }}"
  directories:
    # Created when the release was sent. Listed here to enforce their modes, because services must traverse them.
    - {path: /opt/hanse}
    - {path: /opt/hanse/releases}
    - {path: /etc/kubernetes}
    - {path: /etc/kubernetes/pki}
  files:
    - path: /etc/sysctl.d/90-hanse.conf
      content: "{{ lookup('hanse_template', 'sysctl.conf.j2') }}"
    - path: /etc/modules-load.d/hanse.conf
      content: "{{ (host_baseline_modules if host_baseline_runs_pods else []) | join('\n') }}\n"
  modules: "{{ host_baseline_modules if host_baseline_runs_pods else [] }}"
  relabel: [/opt/hanse]
  links:
    - path: /opt/hanse/c
      target: releases/.runtimes
    - path: /opt/hanse/current
      target: "releases/{{ hanse_release }}"
  sysctl_file: /etc/sysctl.d/90-hanse.conf

# The variables that the units of a release without a runtime need in order to run its Debian programs.
hanse_release_environment: "{{ [] if 'runtime' in hanse_features else ['LD_LIBRARY_PATH=/opt/hanse/current/lib'] }}"
