# On first boot, format the blank second disk for etcd. Later boots mount it through fstab.
etcd=/var/lib/etcd
if ! grep -q "^LABEL=hanse-etcd " /etc/fstab; then
  for disk in $(lsblk -dnpo NAME,TYPE,MODEL | awk '$2 == "disk" && !/Instance Storage/ {print $1}'); do
    [ "$(lsblk -nro NAME "$disk" | wc -l)" = 1 ] || continue
    blkid -p "$disk" > /dev/null
    [ $? = 2 ] || continue  # the disk is not blank
    mkfs.ext4 -q -L hanse-etcd "$disk" && mkdir -p "$etcd" && mount "$disk" "$etcd" && rmdir "$etcd/lost+found" &&
      echo "LABEL=hanse-etcd $etcd ext4 nofail 0 2" >> /etc/fstab && sync /etc/fstab
    break
  done
fi
