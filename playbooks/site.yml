---
# Install all files of a cluster or of a federation's control plane. Idempotent. Requires the release in
# /opt/hanse/releases and the certificates on the operator's machine. Units are enabled but not started: the provisioner
# starts them in order and checks their health. Each role declares its files in a variable, and one task installs them.

- name: Install the cluster
  hosts: all
  gather_facts: false
  strategy: free
  roles:
    - host_baseline
    - monitoring
    - host_settings
    - certificates
    - container_runtime
    - etcd_member
    - control_plane
    - node
    - log_shipper
    - maintenance
    - federation
  tasks:
    - name: Install the roles' files
      hanse_files:
        roles:
          - "{{ host_baseline_declaration }}"
          # Comes before the certificates, because its user owns some of them.
          - "{{ monitoring_declaration if not hanse_cluster.dns_zone else omit }}"
          # Mounts the data directories before other roles write to them.
          - "{{ host_settings_declaration }}"
          - "{{ certificates_declaration }}"
          - "{{ container_runtime_declaration if not hanse_cluster.dns_zone else omit }}"
          - "{{ etcd_member_declaration if 'etcd' in hanse_host.roles else omit }}"
          - "{{ control_plane_declaration if 'control_plane' in hanse_host.roles else omit }}"
          - "{{ node_declaration if 'node' in hanse_host.roles else omit }}"
          - "{{ log_shipper_declaration if 'node' in hanse_host.roles else omit }}"
          - "{{ maintenance_declaration if not hanse_cluster.dns_zone else omit }}"
          - "{{ federation_declaration if 'federation' in hanse_host.roles else omit }}"
        # Overrides users, owners and modes, and confines the units; see inventory/hardening.
        hardening: "{{ hanse_settings.hardening }}"
        # Gives the proxy to the units that connect to the outside; see inventory/settings/proxy.py.
        proxy: "{{ hanse_settings.proxy | default(omit) }}"
