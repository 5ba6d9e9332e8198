"""
Validation of CertificateSigningRequests, including which subresource may change which status field.

Source: k8s.io/kubernetes, pkg/apis/certificates/validation and pkg/apis/core/validation/names.go.
"""

import base64
import binascii
import re
from collections.abc import Sequence

from cluster.api.validation.rules import Errors, listed, mapping, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_USAGES = ("any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
           "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system",
           "ipsec tunnel", "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc",
           "ocsp signing", "s/mime", "server auth", "signing", "timestamping")  # fmt: skip
_DECISIONS = ("Approved", "Denied")
_LEAST_SECONDS = 600
_LEGACY = "kubernetes.io/legacy-unknown"
_SIGNER_LIMIT = 253 + 1 + 253 + 63 + 1
PEM_BLOCK = re.compile(r"-----BEGIN ([^-]*)-----((?:(?!-----BEGIN ).)*?)-----END \1-----", re.DOTALL)


def validate_signing_request(request: Object) -> Errors:
    spec = mapping(request, "spec")
    wanted, usages, signer = spec.get("request"), listed(spec, "usages"), text(spec, "signerName")
    error = _request_error(wanted or "")
    errors = [field_errors.invalid("spec.request", wanted, error)] if error else []
    if not usages:
        errors.append(field_errors.required("spec.usages"))
    errors += [
        field_errors.not_supported(f"spec.usages[{index}]", usage, _USAGES)
        for index, usage in enumerate(usages)
        if usage not in _USAGES
    ]
    errors += [
        field_errors.duplicate(f"spec.usages[{index}]", usage)
        for index, usage, is_repeated in with_repetitions(usages)
        if is_repeated
    ]
    if signer == _LEGACY:
        detail = "the legacy signerName is not allowed via this API version"
        errors.append(field_errors.invalid("spec.signerName", signer, detail))
    else:
        errors += signer_name("spec.signerName", signer)
    seconds = spec.get("expirationSeconds")
    if seconds is not None and seconds < _LEAST_SECONDS:
        detail = "may not specify a duration less than 600 seconds (10 minutes)"
        errors.append(field_errors.invalid("spec.expirationSeconds", seconds, detail))
    return errors + _check_conditions(listed(mapping(request, "status"), "conditions"))


def _request_error(encoded: str) -> str:
    """Return the error in a PEM certificate request, or an empty string if it is valid."""
    try:
        content = base64.b64decode(encoded, validate=True)
    except binascii.Error:
        content = b""
    if not PEM_BLOCK.search(content.decode("latin-1")) or b"CERTIFICATE REQUEST" not in content:
        return "PEM block type must be CERTIFICATE REQUEST"
    from cryptography import x509  # imported lazily: slow to load and rarely needed

    try:
        return "" if x509.load_pem_x509_csr(content).is_signature_valid else "crypto/rsa: verification error"
    except (ValueError, TypeError) as error:
        return str(error)


def signer_name(path: str, signer: str) -> Errors:
    """`example.com/signer`."""
    if not signer:
        return [field_errors.required(path)]
    domain, slash, rest = signer.partition("/")
    if not slash or "/" in rest:
        detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'"
        return [field_errors.invalid(path, signer, detail)]
    errors = [field_errors.too_long(path, names.SUBDOMAIN_LIMIT)] if len(domain) > names.SUBDOMAIN_LIMIT else []
    errors += _check_labels(path, domain, names.dns_label)
    if "." not in domain:
        detail = "should be a domain with at least two segments separated by dots"
        errors.append(field_errors.invalid(path, domain, detail))
    errors += _check_labels(path, rest, names.dns_subdomain)
    return errors + ([field_errors.too_long(path, _SIGNER_LIMIT)] if len(signer) > _SIGNER_LIMIT else [])


def _check_labels(path: str, value: str, check: names.NameCheck) -> Errors:
    """Validate dot-separated labels and report the first invalid one."""
    for label in value.split("."):
        if errors := check(label):
            shown = field_errors.quoted(label)
            return [field_errors.invalid(path, value, f"validating label {shown}: {error}") for error in errors]
    return []


def _check_conditions(conditions: Sequence[Object]) -> Errors:
    path = "status.conditions"
    errors: Errors = []
    seen: set[str] = set()
    for index, condition in enumerate(conditions):
        location, kind, status = f"{path}[{index}]", text(condition, "type"), text(condition, "status")
        if not kind:
            errors.append(field_errors.required(f"{location}.type"))
        allowed = ("True",) if kind in (*_DECISIONS, "Failed") else ("False", "True", "Unknown")
        if not status:
            errors.append(field_errors.required(f"{location}.status"))
        elif status not in allowed:
            errors.append(field_errors.not_supported(f"{location}.status", status, allowed))
        if kind in _DECISIONS and any(other != kind and other in seen for other in _DECISIONS):
            detail = "Approved and Denied conditions are mutually exclusive"
            errors.append(field_errors.invalid(path, kind, detail))
        if kind in seen:
            errors.append(field_errors.duplicate(f"{location}.type", kind))
        seen.add(kind)
    return errors


def validate_signing_request_update(new: Object, old: Object) -> Errors:
    return _check_update(new, old)


def validate_signature(new: Object, old: Object) -> Errors:
    """Validate an update of the `status` subresource, which signers use."""
    return _check_update(new, old, signs=True)


def validate_approval(new: Object, old: Object) -> Errors:
    return _check_update(new, old, decides=True)


def _check_update(new: Object, old: Object, *, signs: bool = False, decides: bool = False) -> Errors:
    errors, path = validate_signing_request(new), "status.conditions"
    after, before = mapping(new, "status"), mapping(old, "status")
    counts = {kind: tuple(_count(status, kind) for status in (after, before)) for kind in (*_DECISIONS, "Failed")}
    errors += [
        field_errors.forbidden(path, f'updates may not remove a condition of type "{kind}"')
        for kind, (now, previous) in counts.items()
        if now < previous
    ]
    errors += [
        field_errors.forbidden(path, f'updates may not add a condition of type "{kind}"')
        for kind, (now, previous) in counts.items()
        if kind in _DECISIONS and not decides and now > previous
    ]
    certificate, known = text(after, "certificate"), text(before, "certificate")
    if certificate == known:
        return errors
    if not signs:
        detail = "updates may not set certificate content"
        return [*errors, field_errors.forbidden("status.certificate", detail)]
    if known:
        detail = "updates may not modify existing certificate content"
        return [*errors, field_errors.forbidden("status.certificate", detail)]
    error = _certificate_error(certificate)
    return errors + ([field_errors.invalid("status.certificate", "<certificate data>", error)] if error else [])


def _count(status: Object, kind: str) -> int:
    return sum(text(condition, "type") == kind for condition in listed(status, "conditions"))


def _certificate_error(encoded: str) -> str:
    try:
        content = base64.b64decode(encoded, validate=True).decode("latin-1")
    except binascii.Error:
        content = ""
    blocks = [match[1] for match in PEM_BLOCK.finditer(content)]
    if not blocks:
        return "must contain at least one CERTIFICATE PEM block"
    if bad_block := next((block for block in blocks if block != "CERTIFICATE"), None):
        return f"only CERTIFICATE PEM blocks are allowed, found {field_errors.quoted(bad_block)}"
    from cryptography import x509

    try:
        x509.load_pem_x509_certificates(content.encode("latin-1"))
    except ValueError as error:
        return str(error)
    return ""
