---
# Install containerd with the release's runc and CNI plugins, and import the release's images.

container_runtime_declaration:
  role: container_runtime
  release: "{{ hanse_release }}"
  directories: >-
    {{ container_runtime_directories + hanse_settings.container_runtime.directories
    + (container_runtime_apparmor_directories if hanse_host.apparmor | default(false) else []) }}
  files: >-
    {{ container_runtime_files + hanse_settings.container_runtime.files
    + (container_runtime_apparmor_files if hanse_host.apparmor | default(false) else []) }}
  units:
    - name: containerd.service
      content: "{{ lookup('hanse_template', 'containerd.service.j2') }}"
      inputs: "{{ ['/etc/containerd/config.toml'] + hanse_settings.inputs.containerd }}"
    - name: hanse-images.service
      content: "{{ lookup('hanse_template', 'hanse-images.service.j2') }}"

container_runtime_directories:
  - {path: /etc/containerd}
  - {path: /etc/cni}
  - {path: /etc/cni/net.d}
container_runtime_files:
  - path: /etc/containerd/config.toml
    content: "{{ lookup('hanse_template', 'config.toml.j2') }}"
    source: "{{ hanse_settings.containerd.logins }}"
    mode: "{{ '0600' if hanse_settings.containerd.logins else '0644' }}"
  - path: /etc/crictl.yaml
    content: "{{ lookup('hanse_template', 'crictl.yaml.j2') }}"
    optional: true
  - path: /usr/local/bin/ctr
    content: "{{ lookup('hanse_template', 'ctr.j2') }}"
    mode: "0755"
    optional: true
container_runtime_apparmor_directories:
  - {path: /etc/apparmor.d/abstractions/base.d}
container_runtime_apparmor_files:
  - path: /etc/apparmor.d/abstractions/base.d/hanse
    content: "{{ lookup('hanse_template', 'apparmor-rules.j2') }}"
