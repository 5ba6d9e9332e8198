---
# The ground that the other roles stand on: users, folders, kernel settings, and which release is current.
# Needs: hanse_release, the digest of a release that is already unpacked below /opt/hanse/releases.

- name: Lay down the host's baseline
  hanse_files:
    role: host_baseline
    users: "{{ host_baseline_users.cluster if host_baseline_runs_pods else host_baseline_users.federation }}"
    directories:
      # Made when the release was sent; their modes are looked at here, since services pass through them.
      - {path: /opt/hanse}
      - {path: /opt/hanse/releases}
      - {path: /etc/kubernetes}
      - {path: /etc/kubernetes/pki}
    files:
      - path: /etc/sysctl.d/90-hanse.conf
        content: "{{ lookup('ansible.builtin.template', 'sysctl.conf.j2') }}"
      - path: /etc/modules-load.d/hanse.conf
        content: "{{ (host_baseline_modules if host_baseline_runs_pods else []) | join('\n') }}\n"
    links:
      - path: /opt/hanse/c
        target: releases/.runtimes
      - path: /opt/hanse/current
        target: "releases/{{ hanse_release }}"
    sysctl_file: /etc/sysctl.d/90-hanse.conf
