---
# Install the timer with which the host takes part in the maintenance window. Without a window, its files are removed.

maintenance_declaration:
  role: maintenance
  files: "{{ maintenance_files if hanse_settings.maintenance_window is defined else [] }}"
  units: "{{ maintenance_units if hanse_settings.maintenance_window is defined else [] }}"

maintenance_files:
  - path: /etc/kubernetes/maintenance.json
    content: "{{ lookup('hanse_template', 'maintenance.json.j2') }}"
maintenance_units:
  - name: host-maintenance.service
    content: "{{ lookup('hanse_template', 'host-maintenance.service.j2') }}"
    wanted_by: ""
  - name: host-maintenance.timer
    content: "{{ lookup('hanse_template', 'host-maintenance.timer.j2') }}"
    start: true
