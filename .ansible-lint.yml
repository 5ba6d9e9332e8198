---
profile: production
# The same module and plugin directories as in playbooks/ansible.cfg.
# Add-ons are Kubernetes manifests, not Ansible files. The frozen templates never change.
exclude_paths: [.venv/, inventory/examples/, playbooks/addons/, tests/]
skip_list:
  # The free strategy is intended, and no task uses run_once.
  - run-once[play]
