---
# Install the host's certificates and keys under kubeadm's file names. hanse_pki maps each path below
# /etc/kubernetes/pki to a file on the operator's machine, and hanse_renewed lists the ones that the host renews itself.

certificates_declaration:
  role: certificates
  directories:
    - {path: /etc/kubernetes/pki/etcd}
  copies_root: /etc/kubernetes/pki
  copies: >-
    {{ hanse_pki | combine({hanse_settings.hardening.signing_key_copy: hanse_pki['sa.key']}
    if hanse_settings.hardening.signing_key_copy and 'sa.key' in hanse_pki else {}) }}
  copies_owners: "{{ certificates_owners }}"
  copies_renewed: "{{ hanse_renewed }}"
