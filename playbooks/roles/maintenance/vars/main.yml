---
# Install the settings of the host's reports, and the timer with which it takes part in the maintenance window. Without
# a window, the timer's files are removed.

maintenance_declaration:
  role: maintenance
  files: "{{ (maintenance_files if hanse_settings.maintenance_window is defined else []) + maintenance_report_files }}"
  units: "{{ maintenance_units if hanse_settings.maintenance_window is defined else [] }}"

maintenance_report_files:
  - path: /etc/kubernetes/host-report.json
    content: "{{ lookup('hanse_template', 'host-report.json.j2') }}"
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
