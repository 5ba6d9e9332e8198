"""Scripts that make a local package repository the only one of a host."""

import datetime as dt
import shlex

# A package whose upgrade requests a reboot: version 1 on the host and version 2 in the only repository.
ARCHIVE = r"""
set -e
mkdir -p /var/tmp/archive /var/tmp/probe/DEBIAN /var/tmp/sources
for version in 1 2; do
    cd /var/tmp/probe/DEBIAN
    printf 'Package: hanse-probe\nVersion: %s\nArchitecture: all\n' $version > control
    printf 'Maintainer: Tests <tests@example.org>\nDescription: a package to upgrade\n' >> control
    printf '#!/bin/sh\nif [ "$1" = configure ] && [ -n "$2" ]; then touch /run/reboot-required; fi\n' > postinst
    chmod 755 postinst
    dpkg-deb --build /var/tmp/probe /var/tmp/archive/hanse-probe_$version.deb >/dev/null
done
cd /var/tmp/archive
dpkg --install hanse-probe_1.deb >/dev/null
deb=hanse-probe_2.deb
{
    dpkg-deb --field $deb
    echo "Filename: ./$deb"
    echo "Size: $(stat -c %s $deb)"
    echo "SHA256: $(sha256sum $deb | cut -d' ' -f1)"
} > Packages
"""
ONLY_THAT_ARCHIVE = r"""
mkdir -p /var/tmp/sources /var/tmp/archive
mv /etc/apt/sources.list /etc/apt/sources.list.d /var/tmp/sources/ 2>/dev/null
mkdir -p /etc/apt/sources.list.d
touch /var/tmp/archive/Packages
echo 'deb [trusted=yes] file:/var/tmp/archive ./' > /etc/apt/sources.list
"""
_SECURITY_UPDATE = r"""
set -e
rm -rf /var/tmp/suites /etc/apt/sources.list /etc/apt/sources.list.d/*
for suite in security updates; do
    mkdir -p /var/tmp/suites/probe-$suite /var/tmp/suites/tree/DEBIAN
    cd /var/tmp/suites
    for version in 1 2; do
        printf 'Package: hanse-%s\nVersion: %s\nArchitecture: all\n' $suite $version > tree/DEBIAN/control
        printf 'Maintainer: Tests <tests@example.org>\nDescription: a package to upgrade\n' >> tree/DEBIAN/control
        printf '#!/bin/sh\n[ %s = 2 ] || exit 0\n%s\n' $version "$effect" > tree/DEBIAN/postinst
        chmod 755 tree/DEBIAN tree/DEBIAN/postinst
        dpkg-deb --build tree $suite$version.deb >/dev/null
    done
    dpkg --install ${suite}1.deb >/dev/null
    deb=${suite}2.deb
    {
        dpkg-deb --field $deb
        printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n' $deb $(stat -c %s $deb) $(sha256sum $deb | cut -d' ' -f1)
    } > probe-$suite/Packages
    echo "deb [trusted=yes] file:/var/tmp/suites probe-$suite/" >> /etc/apt/sources.list
done
"""
VERSIONS = "dpkg-query --show --showformat='${Version} ' hanse-security hanse-updates"
"""Prints `1 1 ` after `security_update`, and `2 1 ` once a window has installed the security update alone."""


def security_update(effect: str = "") -> str:
    """Return a script that offers a security update and another one. Each runs `effect`, and requires a reboot."""
    return f"effect={shlex.quote(f'touch /run/reboot-required; {effect}')}{_SECURITY_UPDATE}"


def open_window() -> dict[str, str]:
    """Return a `maintenance_window` that has just opened."""
    now = dt.datetime.now(dt.UTC)
    return {"start": f"{now:%H:%M}", "end": f"{now + dt.timedelta(hours=2):%H:%M}"}
