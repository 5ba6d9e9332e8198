---
# Remove the files that the roles installed, and nothing else. All units must be stopped first. Idempotent.

- name: Uninstall the cluster
  hosts: all
  gather_facts: false
  strategy: free
  tasks:
    - name: Remove the roles' files
      hanse_files:
        state: absent
        roles:
          - role: maintenance
          - role: federation
          - role: monitoring
          - role: log_shipper
          - role: node
          - role: control_plane
          - role: etcd_member
          - role: container_runtime
          - role: certificates
          - role: host_settings
          - role: host_baseline
