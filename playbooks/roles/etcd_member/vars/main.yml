---
# Install an etcd member. The unit is enabled but not started: the provisioner starts all members concurrently, because
# the first one waits for a quorum.

etcd_member_declaration:
  role: etcd_member
  release: "{{ hanse_host.etcd_release }}"
  directories:
    - {path: "{{ etcd_member_data_dir }}", mode: "0700", owner: hanse-etcd}
    - {path: "{{ etcd_member_snapshot_dir }}", mode: "0700"}
    - {path: /etc/systemd/system/etcd.service.wants}
  files:
    - path: /etc/kubernetes/etcd.env
      content: "{{ lookup('hanse_template', 'etcd.env.j2') }}"
  units:
    - name: etcd.service
      content: "{{ lookup('hanse_template', 'etcd.service.j2') }}"
    - name: etcd-snapshot.service
      content: "{{ lookup('hanse_template', 'etcd-snapshot.service.j2') }}"
      wanted_by: ""
    - name: etcd-snapshot.timer
      content: "{{ lookup('hanse_template', 'etcd-snapshot.timer.j2') }}"
      wanted_by: etcd.service
