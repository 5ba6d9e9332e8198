---
# Install only the certificates and keys. This takes the place of site.yml for a release that has no templates, so that
# its cluster can be repaired before the upgrade.

- name: Install the certificates
  hosts: all
  gather_facts: false
  strategy: free
  roles:
    - certificates
  tasks:
    - name: Install the role's files
      hanse_files:
        roles:
          - "{{ certificates_declaration }}"
        # The users and the directories belong to roles that stay as they are.
        hardening: "{{ hanse_settings.hardening | combine({'users': [], 'directories': []}) }}"
