"""
`renew-certificates`: renew this host's due certificates with the local cluster CA key. A systemd timer runs it.

Each new certificate has the same content and lifetime as the old one, and services reload it automatically. Renewal
needs no API server. Expired certificates are left to the operator: either the host was off for a month, or its clock is
wrong and other hosts would consider a new certificate not yet valid.
"""

import argparse
import datetime as dt
import logging
import sys
from pathlib import Path

from cluster import settings
from cluster.clock import utc_now
from cluster.pki import catalogue
from cluster.pki.authority import Authority, PkiError, load_authority
from cluster.pki.catalogue import Renewal
from cluster.pki.inspect import inspect_certificate
from cluster.pki.issue import issue_key_pair
from cluster.pki.pair_files import PairFiles
from cluster.pki.validity import read_validity

log = logging.getLogger("renew-certificates")


def renew_due(pki: Path, now: dt.datetime) -> tuple[list[str], list[str]]:
    """
    Renew the due certificates that this host signs itself.

    `pki` is the directory with `ca.crt` and `ca.key`, and `now` is timezone-aware. Returns the names of the renewed
    certificates and an error message for each failure. Raises PkiError or OSError if the CA is unusable.
    """
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())
    renewed, errors = [], []
    for entry in catalogue.CERTIFICATES:
        files = PairFiles.at(pki / entry.path)
        if entry.renewal is not Renewal.HOST or not files.certificate.exists():
            continue
        try:
            files.finish()
            if _renew(files, authority, now):
                renewed.append(entry.name)
        except (ValueError, OSError) as error:
            errors.append(f"{entry.name}: {error}")
    return renewed, errors


def _renew(files: PairFiles, authority: Authority, now: dt.datetime) -> bool:
    former = files.certificate.read_bytes()
    life = read_validity(former)
    if now < life.renew_at:
        return False
    if life.not_after <= now:
        raise PkiError(
            f"expired at {life.not_after:%Y-%m-%d %H:%M}Z by this host's clock; compare `date` with other hosts, then"
            " run `provision certs rotate --due` on the operator's machine"
        )
    pair = issue_key_pair(authority, inspect_certificate(former).content, now=now, lifetime=life.lifetime)
    return files.install(pair.certificate_pem, pair.key_pem, instead_of=former)


def main() -> int:
    parser = argparse.ArgumentParser(prog="renew-certificates", description=__doc__)
    parser.add_argument("--pki-dir", type=Path, default=Path(settings.PKI_DIR), help="directory with the PKI files")
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    try:
        renewed, errors = renew_due(options.pki_dir, utc_now())
    except (PkiError, OSError) as error:
        log.error("cannot load the cluster CA, so no certificate was renewed: %s", error)
        return 1
    for name in renewed:
        log.info("renewed %s", name)
    for text in errors:
        log.error("%s", text)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
