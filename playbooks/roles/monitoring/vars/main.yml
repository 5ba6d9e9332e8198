---
# Install Prometheus on one host and the node exporter on every node. If monitoring is disabled, their files are
# removed. Requires the certificates role.

monitoring_declaration:
  role: monitoring
  release: "{{ hanse_release }}"
  users: "{{ [{'name': 'hanse-prometheus', 'home': '/nonexistent'}] if hanse_host.monitors or hanse_host.measured else [] }}"
  directories: "{{ monitoring_directories if hanse_host.monitors else [] }}"
  files: "{{ monitoring_files if hanse_host.monitors else [] }}"
  units: >-
    {{ (monitoring_units if hanse_host.monitors else [])
    + (monitoring_node_units if hanse_host.measured else []) }}

monitoring_directories:
  - {path: /etc/kubernetes/monitoring}
  - {path: "{{ monitoring_data_dir }}", mode: "0750", owner: hanse-prometheus}
monitoring_files:
  - path: /etc/kubernetes/monitoring/prometheus.yml
    content: "{{ lookup('hanse_template', 'prometheus.yml.j2') }}"
    # URLs of other databases may hold passwords.
    owner: hanse-prometheus
    mode: "0600"
  - path: /etc/kubernetes/monitoring/alerts.yml
    content: "{{ lookup('ansible.builtin.file', 'roles/monitoring/files/alerts.yml') }}\n"
  - path: /etc/kubernetes/monitoring/records.yml
    content: "{{ lookup('ansible.builtin.file', 'roles/monitoring/files/records.yml') }}\n"
  - path: /etc/kubernetes/monitoring/web.yml
    content: "{{ lookup('hanse_template', 'web.yml.j2') }}"
  # Prometheus reloads these files when masters are added or removed. The API server lists the nodes.
  - path: /etc/kubernetes/monitoring/masters.json
    content: "{{ lookup('hanse_template', 'targets.json.j2', template_vars={'hosts': hanse_host.targets.masters}) }}"
  - path: /etc/kubernetes/monitoring/etcd.json
    content: "{{ lookup('hanse_template', 'targets.json.j2', template_vars={'hosts': hanse_host.targets.etcd}) }}"
monitoring_units:
  - name: hanse-prometheus.service
    content: "{{ lookup('hanse_template', 'hanse-prometheus.service.j2') }}"
    inputs:
      - /etc/kubernetes/monitoring/prometheus.yml
      - /etc/kubernetes/monitoring/web.yml
      - /etc/kubernetes/monitoring/alerts.yml
      - /etc/kubernetes/monitoring/records.yml
monitoring_node_units:
  - name: hanse-node-exporter.service
    content: "{{ lookup('hanse_template', 'hanse-node-exporter.service.j2') }}"
