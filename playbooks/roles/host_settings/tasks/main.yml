---
# The operator's own files, kernel parameters and data directories.

- name: Install the operator's host settings
  hanse_files:
    role: host_settings
    files: "{{ hanse_settings.host.files }}"
    exclusive: true
    sysctls: "{{ hanse_settings.sysctls }}"
    mounts: "{{ hanse_settings.mounts }}"
