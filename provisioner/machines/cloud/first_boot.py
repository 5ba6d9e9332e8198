"""The cloud-init user data for a machine's first boot."""


def user_data(name: str, identity: str, at_boot: str = "") -> str:
    """Return user data that sets the host name and SSH host key, and runs `at_boot` on every boot."""
    indented = "".join(f"    {line}\n" for line in identity.strip().splitlines())
    script = "".join(f"    {line}\n" for line in at_boot.splitlines())
    return (
        f"#cloud-config\nhostname: {name}\npreserve_hostname: false\nssh_deletekeys: true\n"
        f"ssh_genkeytypes: [ed25519]\n"
        f"ssh_keys:\n  ed25519_private: |\n{indented}" + (f"bootcmd:\n  - |\n{script}" if script else "")
    )
