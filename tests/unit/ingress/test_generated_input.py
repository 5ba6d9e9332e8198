"""Seeded property tests: the parsers and builders get generated text."""

import contextlib
import random
import re
import shlex
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from cluster.durations import go_seconds
from cluster.ingress.annotations import NGINX, OWN, PARSERS, read_annotations
from cluster.ingress.destinations import destination_of
from cluster.ingress.endpoints import endpoints_of
from cluster.ingress.haproxy import quoting
from cluster.ingress.haproxy.configuration import Line, configure, render_lines
from cluster.ingress.haproxy.generations import read_errors
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.haproxy.quoting import HERE, InvalidConfigValue
from cluster.ingress.limits import MAX_MESSAGE_LENGTH
from cluster.ingress.nginx import catalog, passwords, values, variables
from cluster.ingress.restrictions import snippets
from cluster.ingress.routes import Match, ServicePort
from tests.fakes.generated_ingresses import ANNOTATIONS, generated_ingress, generated_text
from tests.fakes.ingress_objects import ingress, merged

SETTINGS = HaproxySettings(Path("/run/socket"))


def texts(count: int = 1000) -> Iterator[str]:
    generator = random.Random(1)
    return (generated_text(generator) for _ in range(count))


@pytest.mark.parametrize(
    "build", [quoting.quoted, quoting.literal, quoting.template, quoting.regex, quoting.token, quoting.argument]
)
def test_builders_produce_one_argument_on_one_line(build: Callable[[str], str]) -> None:
    accepted = 0
    for text in texts():
        with contextlib.suppress(InvalidConfigValue):
            built = build(text)
            accepted += 1
            assert built.splitlines() == [built]
            assert HERE not in built
            (argument,) = shlex.split(built, comments=True)  # HAProxy's single quotes are the shell's
            assert argument
            if build is quoting.quoted:
                assert argument == text
            if build is quoting.literal and text:
                assert argument == text.replace("%", "%%")
    assert 0 < accepted < 1000


def test_a_line_cannot_contain_a_line_break() -> None:
    with pytest.raises(InvalidConfigValue):
        Line("acl a src fd00::1%x\n  backend other")


def test_parsed_addresses_contain_only_address_characters() -> None:
    service = {"spec": {"ports": [{"port": 80}]}}
    parsed: list[str] = []
    for text in texts():
        with contextlib.suppress(ValueError):
            parsed += values.networks(text)
        endpoint_slice = {"ports": [{"port": 80}], "endpoints": [{"addresses": [text]}]}
        parsed += [
            endpoint.address for endpoint in endpoints_of(ServicePort("a", "b", "80"), service, [endpoint_slice])
        ]
    assert parsed
    assert [text for text in parsed if not re.fullmatch(r"[0-9a-f:./]+", text)] == []


def test_generated_ingress_never_changes_the_configuration_of_another() -> None:
    def configuration_of_shop(*others: dict[str, object]) -> object:
        traffic, notes = merged(ingress("shop/web", "shop.test", proxy_read_timeout="5"), *others)
        assert all(len(note.message) <= MAX_MESSAGE_LENGTH * (2 if note.denied else 1) for note in notes)
        config = configure(traffic, SETTINGS)
        lines = render_lines(config, {}, "1")
        assert len("\n".join(line.text for line in lines).splitlines()) == len(lines)
        entries = [f"{key} {value}" for entries in config.maps.values() for key, value in entries.items()]
        assert all(len(entry.encode()) < 16_383 and len(entry.split(" ")) == 2 for entry in entries)
        assert all(refusal.owner.namespace == "team" for refusal in config.refusals)
        own = [line.text for line in lines if line.owner and line.owner.namespace == "shop"]
        return own, [entry for entry in entries if entry.startswith("shop.test")]

    generator, alone = random.Random(2), configuration_of_shop()
    for _ in range(400):
        assert configuration_of_shop(generated_ingress(generator, "team/web", "team.test")) == alone


def _annotation(name: str, text: str) -> object:
    given = {f"{NGINX}{name}": text, f"{OWN}request-headers": text}
    return read_annotations({f"{NGINX}affinity": "cookie", f"{NGINX}enable-cors": "true", **given}, lambda _: {})


SCANNERS: list[Callable[[str], object]] = [
    *(partial(_annotation, name) for name in (*PARSERS, "cors-allow-origin", "session-cookie-path")),
    snippets.check_nginx_snippet,
    lambda text: snippets.check_nginx_snippet(f'"{text}'),
    lambda text: read_annotations({f"nginx.org/{text[:63]}": text, "haproxy.org/allow-list": text}, lambda _: {}),
    variables.parts_of,
    passwords.milliseconds_to_check,
    lambda text: passwords.users_in({"auth": text.encode()}, is_map=False),
    lambda text: destination_of(f"http://{text}\0"),
    lambda text: Match(text).normal_path,
    lambda text: read_errors(f"[ALERT] {text}", []),
    go_seconds,
    quoting.template,
]


@pytest.mark.parametrize("unit", [" ", "1", "/", "${", "a.", "[:"])
def test_scanning_takes_linear_time(unit: str) -> None:
    def cpu_seconds(scan: Callable[[str], object], count: int) -> float:
        began = time.process_time()
        with contextlib.suppress(ValueError):
            scan(f"{unit * count}é")
        return time.process_time() - began

    for scan in SCANNERS:  # the ratio is 30 if linear and 900 if quadratic
        small = max(cpu_seconds(scan, 1000), 0.001)
        assert any(cpu_seconds(scan, 30_000) < 200 * small for _ in range(3)), scan


def test_documentation_lists_every_known_annotation() -> None:
    page = (Path(__file__).parents[3] / "docs/applications/ingress-annotations.md").read_text()
    known = {
        *ANNOTATIONS,
        *catalog.BUILT_IN,
        *catalog.BUFFER_TUNING,
        *snippets.NGINX_SNIPPETS,
        *catalog.ACCESS_CONTROLS,
    }
    assert sorted(name for name in known if f"`{name}`" not in page) == []


@pytest.mark.parametrize(
    "annotations",
    [
        {f"{NGINX}permanent-redirect": "https://new.example/$request_id"},
        {f"{NGINX}rewrite-target": "/$host"},
        {f"{NGINX}proxy-buffer-size": "128k"},
        {f"{NGINX}proxy-ssl-verify": "on"},
        {f"{NGINX}proxy-send-timeout": "600"},
        {f"{NGINX}load-balance": "ewma"},
        {f"{NGINX}limit-rps": "-1"},
        {f"{NGINX}auth-secret": "users"},
        {"ingress.kubernetes.io/rewrite-target": "/"},
        {"nginx.org/rewrites": "serviceName=web rewrite=/"},
    ],
)
def test_annotation_that_has_no_effect_is_reported(annotations: dict[str, str]) -> None:
    settings = read_annotations(annotations, lambda _: {})
    assert (len(settings.problems + settings.denials), settings.filters) == (1, ())
