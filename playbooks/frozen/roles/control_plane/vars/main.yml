---
# Install the apiserver, the controller manager and the scheduler. Requires the certificates role.

control_plane_declaration:
  role: control_plane
  release: "{{ hanse_release }}"
  directories: "{{ control_plane_directories + hanse_settings.control_plane.directories }}"
  # Manifests may hold Secrets.
  copies_root: /etc/kubernetes/addons
  copies: "{{ hanse_addons }}"
  copies_mode: "0600"
  copies_owners: [{match: "*", owner: hanse-control}]
  files: "{{ control_plane_files + hanse_settings.control_plane.files }}"
  units:
    - name: kube-apiserver.service
      content: "{{ lookup('hanse_template', 'kube-apiserver.service.j2') }}"
      inputs: "{{ hanse_settings.inputs.apiserver }}"
    - name: kube-controller-manager.service
      content: "{{ lookup('hanse_template', 'kube-controller-manager.service.j2') }}"
      inputs: [/etc/kubernetes/controller-manager.conf]
    - name: kube-scheduler.service
      content: "{{ lookup('hanse_template', 'kube-scheduler.service.j2') }}"
      inputs: "{{ ['/etc/kubernetes/scheduler.conf'] + hanse_settings.inputs.scheduler }}"
    - name: renew-certificates.service
      content: "{{ lookup('hanse_template', 'renew-certificates.service.j2') }}"
    - name: renew-certificates.timer
      content: "{{ lookup('hanse_template', 'renew-certificates.timer.j2') }}"

control_plane_directories:
  - {path: /etc/kubernetes/addons}
  - {path: /etc/kubernetes/addons/hanse}
control_plane_files:
  - path: /etc/kubernetes/etcd-servers.env
    content: "{{ lookup('hanse_template', 'etcd-servers.env.j2') }}"
  - path: /etc/kubernetes/controller-manager.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'controller-manager', 'servers': [control_plane_api_server]}) }}
  - path: /etc/kubernetes/scheduler.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'scheduler', 'servers': [control_plane_api_server]}) }}
