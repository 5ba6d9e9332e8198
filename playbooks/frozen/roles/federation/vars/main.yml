---
# Install the federation's apiserver and controller manager, the name server if the zone is embedded, and the virtual
# address service if there are several hosts. Requires the certificates role.

federation_declaration:
  role: federation
  release: "{{ hanse_release }}"
  directories:
    - {path: "{{ federation_data_dir }}", mode: "0700", owner: hanse-federation}
    - {path: "{{ federation_audit_log | dirname }}", mode: "0700", owner: hanse-federation}
  files:
    - path: /etc/kubernetes/authentication.yaml
      content: "{{ lookup('hanse_template', 'authentication.yaml.j2') }}"
    - path: /etc/kubernetes/audit-policy.yaml
      content: "{{ lookup('hanse_template', 'audit-policy.yaml.j2') }}"
    - path: /etc/kubernetes/federation-controller-manager.conf
      content: >-
        {{ lookup('hanse_template', 'kubeconfig.j2',
        template_vars={'certificate': 'federation-controller-manager', 'servers': [federation_api_server]}) }}
    - path: /etc/kubernetes/federation-dns.conf
      content: >-
        {{ lookup('hanse_template', 'kubeconfig.j2',
        template_vars={'certificate': 'federation-dns', 'servers': federation_api_servers}) }}
    - path: /etc/kubernetes/api-address.conf
      content: >-
        {{ lookup('hanse_template', 'kubeconfig.j2',
        template_vars={'certificate': 'api-address', 'servers': [federation_api_server]}) }}
  units: >-
    {{ federation_units
    + (federation_name_server_units if 'name_server' in hanse_host.roles else [])
    + (certificates_renewal_units if 'certificate-renewal' in hanse_features or 'name_server' in hanse_host.roles else [])
    + (federation_address_units if 'api_address' in hanse_host.roles else []) }}

federation_units:
  - name: federation-apiserver.service
    content: "{{ lookup('hanse_template', 'federation-apiserver.service.j2') }}"
    inputs: [/etc/kubernetes/audit-policy.yaml, /etc/kubernetes/authentication.yaml]
  - name: federation-controller-manager.service
    content: "{{ lookup('hanse_template', 'federation-controller-manager.service.j2') }}"
    inputs: [/etc/kubernetes/federation-controller-manager.conf]
federation_name_server_units:
  - name: federation-dns.service
    content: "{{ lookup('hanse_template', 'federation-dns.service.j2') }}"
    inputs: [/etc/kubernetes/federation-dns.conf]
federation_address_units:
  - name: api-address.service
    content: "{{ lookup('hanse_template', 'api-address.service.j2') }}"
    inputs: [/etc/kubernetes/api-address.conf]
