---
# The services of a node: kubelet with its lease guard, kube-proxy with the Pod network agent, cluster DNS and, if the
# cluster serves Ingresses, HAProxy and its controller.
# Kubeconfigs are not unit inputs: only their list of apiservers changes, and the services reload it while they run.

node_declaration:
  role: node
  release: "{{ hanse_release }}"
  users: "{{ [{'name': 'hanse-ingress', 'home': '/nonexistent'}] if 'ingress' in hanse_host.roles else [] }}"
  directories: "{{ node_directories + (node_slice_directories if node_cgroup_driver == 'systemd' else []) }}"
  files: >-
    {{ node_files + (node_ingress_files if 'ingress' in hanse_host.roles else [])
    + (node_slice_files if node_cgroup_driver == 'systemd' else [])
    + (node_network_manager_files if hanse_host.network_manager | default(false) else [])
    + (node_bgp_files if hanse_cluster.bgp is defined else []) }}
  units: >-
    {{ node_units + (node_ingress_units if 'ingress' in hanse_host.roles else [])
    + (node_proxy_units if hanse_host.runs_kube_proxy else [])
    + (node_bgp_units if hanse_cluster.bgp is defined else []) }}
  reload: {/etc/NetworkManager/conf.d/90-hanse.conf: NetworkManager.service}

node_directories:
  - {path: /var/lib/kubelet, mode: "0750"}
  - {path: /etc/systemd/system/kubelet.service.wants}
node_slice_directories:
  - {path: /etc/systemd/system/kubepods.slice.d}
  - {path: /etc/systemd/system/kubepods-.slice.d}
node_slice_files:
  - path: /etc/systemd/system/kubepods.slice.d/10-hanse.conf
    content: "{{ lookup('hanse_template', 'kubepods-slice.conf.j2') }}"
  - path: /etc/systemd/system/kubepods-.slice.d/10-hanse.conf
    content: "{{ lookup('hanse_template', 'kubepods-slice.conf.j2') }}"
node_network_manager_files:
  - path: /etc/NetworkManager/conf.d/90-hanse.conf
    content: "{{ lookup('hanse_template', 'network-manager.conf.j2') }}"
node_files:
  - path: /etc/kubernetes/kubelet.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'kubelet-client', 'servers': node_api_servers}) }}
  - path: /etc/kubernetes/kube-proxy.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'kube-proxy', 'servers': node_api_servers}) }}
  - path: /etc/kubernetes/cluster-dns.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'cluster-dns', 'servers': node_api_servers}) }}
  - path: /var/lib/kubelet/config.yaml
    content: "{{ lookup('hanse_template', 'kubelet-config.yaml.j2') }}"
node_units:
  - name: kubelet.service
    content: "{{ lookup('hanse_template', 'kubelet.service.j2') }}"
    inputs: "{{ ['/var/lib/kubelet/config.yaml'] + hanse_settings.inputs.kubelet }}"
  - name: lease-guard.service
    content: "{{ lookup('hanse_template', 'lease-guard.service.j2') }}"
    wanted_by: kubelet.service
  - name: cluster-dns.service
    content: "{{ lookup('hanse_template', 'cluster-dns.service.j2') }}"
node_proxy_units:
  - name: kube-proxy.service
    content: "{{ lookup('hanse_template', 'kube-proxy.service.j2') }}"
  - name: kube-proxy-boot.service
    content: "{{ lookup('hanse_template', 'kube-proxy-boot.service.j2') }}"
node_ingress_files:
  - path: /etc/kubernetes/cluster-ingress.conf
    content: >-
      {{ lookup('hanse_template', 'kubeconfig.j2',
      template_vars={'certificate': 'cluster-ingress', 'servers': node_api_servers}) }}
node_ingress_units:
  - name: cluster-ingress.service
    content: "{{ lookup('hanse_template', 'cluster-ingress.service.j2') }}"
  - name: ingress-haproxy.service
    content: "{{ lookup('hanse_template', 'ingress-haproxy.service.j2') }}"
    # A restart would close all connections. The restarted controller reloads HAProxy, which then runs the new program.
    release: ""
node_bgp_files:
  - path: /etc/kubernetes/bird.conf
    content: "{{ lookup('hanse_template', 'bird.conf.j2') }}"
node_bgp_units:
  - name: hanse-bird.service
    content: "{{ lookup('hanse_template', 'hanse-bird.service.j2') }}"
    inputs: [/etc/kubernetes/bird.conf]
