---
# The operator's own files, kernel parameters and data directories.

host_settings_declaration:
  role: host_settings
  files: "{{ hanse_settings.host.files }}"
  exclusive: true
  sysctls: "{{ hanse_settings.sysctls }}"
  mounts: "{{ hanse_settings.mounts }}"
