---
# Install containerd with the release's runc and CNI plugins, and import the release's images.

- name: Install the container runtime
  hanse_files:
    role: container_runtime
    release: "{{ hanse_release }}"
    directories:
      - {path: /etc/containerd}
      - {path: /etc/cni}
      - {path: /etc/cni/net.d}
    files:
      - path: /etc/containerd/config.toml
        content: "{{ lookup('ansible.builtin.template', 'config.toml.j2') }}"
    units:
      - name: containerd.service
        content: "{{ lookup('ansible.builtin.template', 'containerd.service.j2') }}"
        inputs: [/etc/containerd/config.toml]
      - name: hanse-images.service
        content: "{{ lookup('ansible.builtin.template', 'hanse-images.service.j2') }}"
