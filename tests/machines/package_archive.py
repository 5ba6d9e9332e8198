"""Scripts that make local package repositories the only ones of a host, and fill them."""

import datetime as dt
import shlex

SUITES = "/var/tmp/suites"
NEEDS_REBOOT = "touch /run/reboot-required"
ONLY_THAT_ARCHIVE = rf"""
set -e; umask 022
rm -rf {SUITES} /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/_var_tmp_*
for suite in probe-security probe-updates; do
    mkdir -p {SUITES}/$suite
    touch {SUITES}/$suite/Packages
    echo "deb [trusted=yes] file:{SUITES} $suite/" >> /etc/apt/sources.list
done
"""
"""Gives the host two empty suites."""
DEAD_REPOSITORY = "echo 'deb [trusted=yes] file:/nowhere ./' > /etc/apt/sources.list.d/dead.list\n"
WITHOUT_DEAD_REPOSITORY = "rm -f /etc/apt/sources.list.d/dead.list\n"
_BUILD = rf"""
umask 022; cd {SUITES}; rm -rf tree; mkdir -p -m 755 tree tree/DEBIAN
printf 'Package: %s\nVersion: %s\nArchitecture: all\nDescription: a test\n' $name $version > tree/DEBIAN/control
printf 'Maintainer: Tests <tests@example.org>\n%s\n' "$fields" >> tree/DEBIAN/control
printf '#!/bin/sh\n%s\n' "$postinst" > tree/DEBIAN/postinst
chmod 755 tree/DEBIAN/postinst
(cd tree; eval "$files")
deb=${{name}}_$version.deb
dpkg-deb --build -Znone tree $deb >/dev/null
if [ -z "$suite" ]; then dpkg --install $deb >/dev/null; else {{
    dpkg-deb --field $deb | grep .
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' $deb $(stat -c %s $deb) $(sha256sum $deb | cut -d' ' -f1)
}} >> probe-$suite/Packages; fi
"""
VERSIONS = "dpkg-query --show --showformat='${Version} ' hanse-security hanse-updates"
"""Prints `1 1 ` after `security_update`, and `2 1 ` once a window has installed the security update alone."""


def package(name: str, version: int, suite: str = "", *, fields: str = "", postinst: str = "", files: str = "") -> str:
    """
    Return a script that offers a package in the suite `security` or `updates`, or else installs it.

    `fields` are lines of its control file. `files` is a script that runs in the root of its contents.
    """
    values = {"name": name, "version": version, "suite": suite, "fields": fields, "postinst": postinst, "files": files}
    return "".join(f"{key}={shlex.quote(str(value))}\n" for key, value in values.items()) + _BUILD


def update(name: str, suite: str = "security", **second: str) -> str:
    """Return a script that installs version 1 of a package, and offers version 2."""
    return package(name, 1) + package(name, 2, suite, **second)


def security_update(effect: str = "") -> str:
    """Return a script that offers a security update and another one. Each runs `effect`, and requires a reboot."""
    postinst = f"{NEEDS_REBOOT}; {effect}"
    return ONLY_THAT_ARCHIVE + "".join(
        update(f"hanse-{suite}", suite, postinst=postinst) for suite in ("security", "updates")
    )


def open_window() -> dict[str, str]:
    """Return a `maintenance_window` that has just opened."""
    now = dt.datetime.now(dt.UTC)
    return {"start": f"{now:%H:%M}", "end": f"{now + dt.timedelta(hours=2):%H:%M}"}
