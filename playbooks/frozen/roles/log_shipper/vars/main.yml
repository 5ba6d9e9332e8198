---
# Install the log shipper, which sends the logs of containers and services to the cluster's receiver. Without a
# receiver, its files are removed.

log_shipper_declaration:
  role: log_shipper
  release: "{{ hanse_release }}"
  directories: "{{ [{'path': log_shipper_files, 'mode': '0700'}] if hanse_host.ships_logs else [] }}"
  copies_root: "{{ log_shipper_files }}"
  copies: "{{ hanse_log_files }}"
  copies_mode: "0600"
  units: "{{ log_shipper_units if hanse_host.ships_logs else [] }}"

log_shipper_units:
  - name: log-shipper.service
    content: "{{ lookup('hanse_template', 'log-shipper.service.j2') }}"
