---
# Install an etcd member. The unit is enabled but not started: the provisioner starts all members concurrently, because
# the first one waits for a quorum.

etcd_member_declaration:
  role: etcd_member
  release: "{{ hanse_host.etcd_release }}"
  directories: "{{ etcd_member_directories + (etcd_member_offsite_directories if etcd_member_uploads else []) }}"
  files: "{{ etcd_member_files + (hanse_settings.offsite.files if etcd_member_uploads else []) }}"
  units: "{{ etcd_member_units + (etcd_member_offsite_units if etcd_member_uploads else []) }}"

etcd_member_uploads: "{{ hanse_settings.offsite is defined }}"
etcd_member_directories:
  - {path: "{{ etcd_member_data_dir }}", mode: "0700", owner: hanse-etcd}
  - {path: "{{ etcd_member_snapshot_dir }}", mode: "0700"}
  - {path: /etc/systemd/system/etcd.service.wants}
etcd_member_files:
  - path: /etc/kubernetes/etcd.env
    content: "{{ lookup('hanse_template', 'etcd.env.j2') }}"
etcd_member_units:
  - name: etcd.service
    content: "{{ lookup('hanse_template', 'etcd.service.j2') }}"
  - name: etcd-snapshot.service
    content: "{{ lookup('hanse_template', 'etcd-snapshot.service.j2') }}"
    wanted_by: ""
  - name: etcd-snapshot.timer
    content: "{{ lookup('hanse_template', 'etcd-snapshot.timer.j2') }}"
    wanted_by: etcd.service
  - name: etcd-defragment.service
    content: "{{ lookup('hanse_template', 'etcd-defragment.service.j2') }}"
    wanted_by: ""
  - name: etcd-defragment.timer
    content: "{{ lookup('hanse_template', 'etcd-defragment.timer.j2') }}"
    wanted_by: etcd.service
  - name: etcd-guard.service
    content: "{{ lookup('hanse_template', 'etcd-guard.service.j2') }}"
    wanted_by: etcd.service
etcd_member_offsite_directories:
  - {path: /var/lib/hanse/etcd-offsite}
  - {path: /etc/systemd/system/etcd-snapshot.service.wants}
etcd_member_offsite_units:
  - name: etcd-offsite.service
    content: "{{ lookup('hanse_template', 'etcd-offsite.service.j2') }}"
    wanted_by: etcd-snapshot.service
