---
# Install the host's certificates and keys under kubeadm's file names. hanse_pki maps each path below
# /etc/kubernetes/pki to a file on the operator's machine, and hanse_renewed lists the ones that the host renews itself.

certificates_declaration:
  role: certificates
  users: "{{ [{'name': 'hanse-ca'}] if 'etcd/ca.key' in hanse_pki or 'front-proxy-ca.key' in hanse_pki else [] }}"
  directories:
    - {path: /etc/kubernetes/pki/etcd}
  copies_root: /etc/kubernetes/pki
  copies: >-
    {{ hanse_pki | combine({hanse_settings.hardening.signing_key_copy: hanse_pki['sa.key']}
    if hanse_settings.hardening.signing_key_copy and 'sa.key' in hanse_pki else {}) }}
  copies_owners: "{{ certificates_owners }}"
  copies_renewed: "{{ hanse_renewed }}"
  # On hosts with an apiserver, its role has these units.
  units: "{{ certificates_renewal_units if 'etcd/ca.key' in hanse_pki and 'ca.key' not in hanse_pki else [] }}"

certificates_renewal_units:
  - name: renew-certificates.service
    content: "{{ lookup('hanse_template', 'renew-certificates.service.j2') }}"
  - name: renew-certificates.timer
    content: "{{ lookup('hanse_template', 'renew-certificates.timer.j2') }}"
    start: true
