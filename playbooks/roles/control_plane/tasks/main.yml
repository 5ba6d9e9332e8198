---
# Install the apiserver, the controller manager and the scheduler. Requires the certificates role.

- name: Install the control plane
  hanse_files:
    role: control_plane
    release: "{{ hanse_release }}"
    directories:
      - {path: /etc/kubernetes/addons}
      - {path: /etc/kubernetes/addons/hanse}
    # Manifests may hold Secrets.
    copies_root: /etc/kubernetes/addons
    copies: "{{ hanse_addons }}"
    copies_mode: "0600"
    copies_owners: [{match: "*", owner: hanse-control}]
    files:
      - path: /etc/kubernetes/etcd-servers.env
        content: "{{ lookup('ansible.builtin.template', 'etcd-servers.env.j2') }}"
      - path: /etc/kubernetes/controller-manager.conf
        content: >-
          {{ lookup('ansible.builtin.template', 'kubeconfig.j2',
          template_vars={'certificate': 'controller-manager', 'servers': [control_plane_api_server]}) }}
      - path: /etc/kubernetes/scheduler.conf
        content: >-
          {{ lookup('ansible.builtin.template', 'kubeconfig.j2',
          template_vars={'certificate': 'scheduler', 'servers': [control_plane_api_server]}) }}
    units:
      - name: kube-apiserver.service
        content: "{{ lookup('ansible.builtin.template', 'kube-apiserver.service.j2') }}"
      - name: kube-controller-manager.service
        content: "{{ lookup('ansible.builtin.template', 'kube-controller-manager.service.j2') }}"
        inputs: [/etc/kubernetes/controller-manager.conf]
      - name: kube-scheduler.service
        content: "{{ lookup('ansible.builtin.template', 'kube-scheduler.service.j2') }}"
        inputs: [/etc/kubernetes/scheduler.conf]
      - name: renew-certificates.service
        content: "{{ lookup('ansible.builtin.template', 'renew-certificates.service.j2') }}"
      - name: renew-certificates.timer
        content: "{{ lookup('ansible.builtin.template', 'renew-certificates.timer.j2') }}"
