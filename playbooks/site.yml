---
# Install all files of a cluster or of a federation's control plane. Idempotent. Requires the release in
# /opt/hanse/releases and the certificates on the operator's machine. Units are enabled but not started: the provisioner
# starts them in order and checks their health. The roles only declare files, and the last task installs all of them.

- name: Install the cluster
  hosts: all
  gather_facts: false
  strategy: free
  roles:
    - role: host_baseline
    # Runs before the certificates role, because its user owns some of the certificates.
    - role: monitoring
      when: "'federation' not in hanse_host.roles"
    # Mounts the data directories before other roles write to them.
    - role: host_settings
    - role: certificates
    - role: container_runtime
      when: "'federation' not in hanse_host.roles"
    - role: etcd_member
      when: "'etcd' in hanse_host.roles"
    - role: control_plane
      when: "'control_plane' in hanse_host.roles"
    - role: node
      when: "'node' in hanse_host.roles"
    - role: log_shipper
      when: "'node' in hanse_host.roles"
    - role: federation
      when: "'federation' in hanse_host.roles"
  tasks:
    - name: Install the roles' files
      hanse_files:
        # Overrides users, owners and modes, and confines the units; see inventory/hardening.
        hardening: "{{ hanse_settings.hardening }}"
