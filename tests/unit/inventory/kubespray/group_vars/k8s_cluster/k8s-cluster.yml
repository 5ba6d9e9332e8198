kube_network_plugin: calico
kube_service_addresses: 10.233.0.0/18
kube_pods_subnet: 10.233.64.0/18
kube_network_node_prefix: 24
cluster_name: cluster.local
dns_domain: "{{ cluster_name }}"
kube_script_dir: "{{ bin_dir }}/kubernetes-scripts"
