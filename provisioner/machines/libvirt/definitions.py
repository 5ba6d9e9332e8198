"""The XML definitions of a cluster's libvirt objects. Pure."""

import ipaddress
from html import escape

from provisioner.machines.hypervisor.machine import VirtualMachine


def network_xml(name: str, uuid: str, cidr: str, gateway: str) -> bytes:
    """A network with NAT and a name server, and without DHCP."""
    return f"""
        <network>
          <name>{name}</name>
          <uuid>{uuid}</uuid>
          <forward mode="nat"/>
          <bridge stp="off"/>
          <ip address="{gateway}" prefix="{ipaddress.ip_network(cidr).prefixlen}"/>
        </network>
    """.encode()


def pool_xml(name: str, uuid: str, directory: str) -> bytes:
    return f"""
        <pool type="dir">
          <name>{name}</name>
          <uuid>{uuid}</uuid>
          <target><path>{escape(directory)}</path></target>
        </pool>
    """.encode()


def overlay_xml(name: str, size: int, image: str) -> bytes:
    return f"""
        <volume>
          <name>{name}</name>
          <capacity>{size}</capacity>
          <target><format type="qcow2"/></target>
          <backingStore><path>{escape(image)}</path><format type="qcow2"/></backingStore>
        </volume>
    """.encode()


def domain_xml(
    machine: VirtualMachine, *, name: str, uuid: str, kvm: bool, disk: str, seed: str, interface: tuple[str, str]
) -> bytes:
    """
    `interface` is ("network", NAME) or ("bridge", NAME).

    Disks are given by path, because libvirt's AppArmor profiles do not cover disks that are given by volume. The seed
    is a virtio disk, because cloud kernels have no SATA driver. Some images' boot loaders need a video device.
    """
    kind, source = interface
    # Nehalem is the first model with x86-64-v2. Newer vector instructions are slow to emulate.
    cpu = '<cpu mode="host-passthrough"/>' if kvm else '<cpu check="none"><model>Nehalem</model></cpu>'
    return f"""
        <domain type="{"kvm" if kvm else "qemu"}">
          <name>{name}</name>
          <uuid>{uuid}</uuid>
          <memory unit="GiB">{machine.memory_gib}</memory>
          <vcpu>{machine.cpus}</vcpu>
          {cpu}
          <os><type arch="x86_64" machine="q35">hvm</type></os>
          <features><acpi/><apic/></features>
          <devices>
            <disk type="file">
              <driver type="qcow2" discard="unmap"/>
              <source file="{escape(disk)}"/>
              <target dev="vda" bus="virtio"/>
              <boot order="1"/>
            </disk>
            <disk type="file">
              <driver type="raw"/>
              <source file="{escape(seed)}"/>
              <target dev="vdb" bus="virtio"/>
              <readonly/>
            </disk>
            <interface type="{kind}">
              <source {kind}="{escape(source)}"/>
              <mac address="{machine.mac}"/>
              <model type="virtio"/>
              <rom enabled="no"/>
            </interface>
            <controller type="usb" model="none"/>
            <serial type="pty"/>
            <video><model type="vga"/></video>
            <rng model="virtio"><backend model="random">/dev/urandom</backend></rng>
          </devices>
        </domain>
    """.encode()
