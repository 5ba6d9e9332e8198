"""Scripts that make a local package repository the only one of a host."""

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
