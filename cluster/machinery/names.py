"""
Validate the names of objects, labels and ports. Each check returns a list of error messages, empty if valid.

Source: k8s.io/apimachinery, pkg/util/validation and pkg/api/validation/path. Messages match upstream.
"""

import re
import secrets
from collections.abc import Callable

_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_LABEL_1035 = re.compile(r"[a-z]([-a-z0-9]*[a-z0-9])?")
_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_SEARCH_DOMAIN = re.compile(r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*")
_QUALIFIED = re.compile(r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_LABEL_VALUE = re.compile(r"(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?")

LABEL_LIMIT = 63
SUBDOMAIN_LIMIT = 253
GENERATED_SUFFIX = 5
_SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
"""No vowels and no look-alikes, so that no generated name is a word."""

NameCheck = Callable[[str], list[str]]


def too_long(limit: int) -> str:
    return f"must be no more than {limit} bytes"


def _regex_error(text: str, pattern: str, *examples: str) -> str:
    """Upstream's RegexError: the rule, examples and the expression itself."""
    if not examples:
        return f"{text} (regex used for validation is '{pattern}')"
    shown = " or ".join(f"'{example}', " for example in examples)
    return f"{text} (e.g. {shown}regex used for validation is '{pattern}')"


_LABEL_ERROR = _regex_error(
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', "
    "and must start and end with an alphanumeric character",
    _LABEL.pattern,
    "my-name",
    "123-abc",
)
_LABEL_1035_ERROR = _regex_error(
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, "
    "and end with an alphanumeric character",
    _LABEL_1035.pattern,
    "my-name",
    "abc-123",
)
_SUBDOMAIN_ERROR = _regex_error(
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', "
    "and must start and end with an alphanumeric character",
    _SUBDOMAIN.pattern,
    "example.com",
)
_SEARCH_DOMAIN_ERROR = _regex_error(
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', "
    "and must start and end with an alphanumeric character",
    _SEARCH_DOMAIN.pattern,
    "example.com",
)
_QUALIFIED_ERROR = _regex_error(
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character",
    _QUALIFIED.pattern,
    "MyName",
    "my.name",
    "123-abc",
)
_LABEL_VALUE_ERROR = _regex_error(
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', "
    "and must start and end with an alphanumeric character",
    _LABEL_VALUE.pattern,
    "MyValue",
    "my_value",
    "12345",
)


def _size(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode())


def dns_label(name: str) -> list[str]:
    """RFC 1123 label: namespaces, containers, volumes."""
    errors = [too_long(LABEL_LIMIT)] if _size(name) > LABEL_LIMIT else []
    if not _LABEL.fullmatch(name):
        # As upstream, give a specific message if the name is a valid subdomain and the dots are the only problem.
        errors.append("must not contain dots" if _SUBDOMAIN.fullmatch(name) else _LABEL_ERROR)
    return errors


def dns_1035_label(name: str) -> list[str]:
    """RFC 1035 label: Services, CRD plurals."""
    errors = [too_long(LABEL_LIMIT)] if _size(name) > LABEL_LIMIT else []
    if not _LABEL_1035.fullmatch(name):
        errors.append(_LABEL_1035_ERROR)
    return errors


def dns_subdomain(name: str) -> list[str]:
    """RFC 1123 subdomain: the names of most objects."""
    errors = [too_long(SUBDOMAIN_LIMIT)] if _size(name) > SUBDOMAIN_LIMIT else []
    if not _SUBDOMAIN.fullmatch(name):
        errors.append(_SUBDOMAIN_ERROR)
    return errors


def dns_search_domain(name: str) -> list[str]:
    """A subdomain that may have underscores, as resolvers' search lists do."""
    errors = [too_long(SUBDOMAIN_LIMIT)] if _size(name) > SUBDOMAIN_LIMIT else []
    if not _SEARCH_DOMAIN.fullmatch(name):
        errors.append(_SEARCH_DOMAIN_ERROR)
    return errors


def path_segment(name: str) -> list[str]:
    """Names that only have to fit into a URL path: RBAC objects, CSRs."""
    if name in (".", ".."):
        return [f"may not be '{name}'"]
    return [f"may not contain '{bad}'" for bad in ("/", "%") if bad in name]


def as_prefix(check: NameCheck) -> NameCheck:
    """Adapt a name check for generateName, which may end in a dash because a suffix follows."""

    def check_prefix(prefix: str) -> list[str]:
        # As upstream, the letter also replaces the character before the dash, so the longest name can be a prefix.
        return check(prefix[:-2] + "a" if len(prefix) > 1 and prefix.endswith("-") else prefix)

    return check_prefix


def qualified_name(name: str) -> list[str]:
    """Label and annotation keys, taint keys, extended resources: `[prefix/]name`."""
    errors: list[str] = []
    parts = name.split("/")
    if len(parts) == 2:
        prefix, name = parts
        if not prefix:
            errors.append("prefix part must be non-empty")
        else:
            errors.extend(f"prefix part {error}" for error in dns_subdomain(prefix))
    elif len(parts) > 2:
        return [
            f"a valid label key {_QUALIFIED_ERROR.removesuffix(')')})"
            " with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
        ]
    if not name:
        errors.append("name part must be non-empty")
    elif _size(name) > LABEL_LIMIT:
        errors.append(f"name part {too_long(LABEL_LIMIT)}")
    if not _QUALIFIED.fullmatch(name):
        errors.append(f"name part {_QUALIFIED_ERROR}")
    return errors


def label_value(value: str) -> list[str]:
    errors = [too_long(LABEL_LIMIT)] if _size(value) > LABEL_LIMIT else []
    if not _LABEL_VALUE.fullmatch(value):
        errors.append(_LABEL_VALUE_ERROR)
    return errors


def generate(prefix: str) -> str:
    """A name for a generateName: the prefix, cut to fit, and five random characters."""
    base, suffix = len(_SUFFIX_ALPHABET), ""
    number = secrets.randbelow(base**GENERATED_SUFFIX)  # one call only: each call releases the GIL
    for _ in range(GENERATED_SUFFIX):
        number, location = divmod(number, base)
        suffix += _SUFFIX_ALPHABET[location]
    return prefix[: LABEL_LIMIT - GENERATED_SUFFIX] + suffix
