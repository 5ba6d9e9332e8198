"""Scenarios for the options in a URL: booleans, integers, and empty, repeated and malformed parameters."""

from collections.abc import Iterator

from tests.compare.api.exchanges import Request, request

Scenarios = Iterator[tuple[str, list[Request]]]
NODE = "echo"
MAPS, PODS = "/api/v1/namespaces/@/configmaps", "/api/v1/namespaces/@/pods"
MERGE, APPLY = "application/merge-patch+json", "application/apply-patch+yaml"
_BOOLEANS = ("", "=", "=True", "=False", "=FALSE", "=fAlSe", "=0", "=00", "=1", "=f", "=no", "=%20false")
_INTEGERS = (
    "", "=", "=1", "=%2B1", "=+1", "=-1", "=0", "=1.0", "=1e3", "=1_0", "=0x1", "=%D9%A1", "=%22", "=" + "0" * 30 + "1",
    "=9223372036854775807", "=9223372036854775808", "=" + "9" * 5000,
)  # fmt: skip
_UPGRADE = ("Connection: Upgrade", "Upgrade: SPDY/3.1")


def scenarios() -> Scenarios:
    for group, generate in {"read": _reads, "write": _writes, "pod": _streams, "authorization": _attributes}.items():
        for name, requests in generate():
            yield f"query/{group}/{name[:80]}", requests


def _reads() -> Scenarios:
    watch = "watch=1&timeoutSeconds=1"
    for query in (
        *(f"watch{value}&timeoutSeconds=1" for value in _BOOLEANS),
        *(f"limit{value}" for value in _INTEGERS),
        *(f"timeoutSeconds{value}" for value in ("", "=x", "=-1", "=1.5")),
        *(f"sendInitialEvents{value}&{watch}&resourceVersionMatch=NotOlderThan" for value in ("", "=True", "=False")),
        "watch=0&watch=1", f"{watch}&watch=0", "limit=1&limit=2", "limit=1&limit=x",
        "sendInitialEvents=False", "Watch=1", "w%61tch=1&timeoutSeconds=1", "&&limit=1&", "=1", "limit=1;watch=1",
        "limit=%zz", "labelSelector=x=1", "labelSelector=x+in+(1)", "labelSelector=x%3D1&labelSelector=!x",
        "labelSelector=&labelSelector=x", "labelSelector=x;", "labelSelector=%", "fieldSelector", "fieldSelector=,",
        "fieldSelector=metadata.name==a", "fieldSelector=metadata.name%3D%C3%A4", "continue", "resourceVersion",
        "resourceVersionMatch", "timeout", "timeout=1", "timeout=0", "timeout=-1s", "timeout=1m&timeout=x",
        "export=true", "unknown=1", "includeObject=x", "limit=x&timeoutSeconds=y",
        *(f"pretty{value}" for value in ("", "=true", "=True", "=1", "=yes", "=False")),
    ):  # fmt: skip
        yield f"list?{query}", [request("GET", f"{MAPS}?{query}")]
    for query in ("watch=true", "watch", "limit=x", "export=true", "export=False", "labelSelector=!x", "pretty=true"):
        yield f"get?{query}", [request("GET", f"{MAPS}/a?{query}")]
    yield "missing?pretty=true", [request("GET", f"{MAPS}/c?pretty=true")]
    for query in ("", "&watch=false", "&fieldSelector=metadata.name=a", "&fieldSelector=metadata.name=b"):
        yield (
            f"watch prefix?{query}",
            [request("GET", f"/api/v1/watch/namespaces/@/configmaps/a?timeoutSeconds=1{query}")],
        )
    for query in ("verbose=0", "exclude=x,y", "verbose;"):
        yield (
            f"livez?{query}",
            [request("GET", f"/livez/ping?{query}"), request("GET", f"/livez?{query}", observe="headers")],
        )


def _writes() -> Scenarios:
    listed = request("GET", MAPS)
    for query in (
        "dryRun", "dryRun=All", "dryRun=All&dryRun=All", "dryRun=All&dryRun=x", "dryRun=&dryRun=All", "dryRun=all",
        "dryRun=True", "fieldManager", "fieldManager=m&fieldManager=n", "fieldManager=a+b", "fieldManager=%C3%A4%0A%09",
        "fieldManager=" + "%C3%A4" * 65, "fieldValidation", "fieldValidation=strict", "fieldValidation=%22",
        "fieldManager=%0A&dryRun=x&fieldValidation=y", "force=true", "force=False", "pretty=true",
    ):  # fmt: skip
        yield (
            f"create?{query}",
            [request("POST", f"{MAPS}?{query}", {"metadata": {"name": "c"}, "data": {"k": "v"}}), listed],
        )
        yield f"patch?{query}", [request("PATCH", f"{MAPS}/a?{query}", {"data": {"k": "v"}}, media=MERGE), listed]
    applied = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"x": "2"}}}
    for query in (*(f"force{value}&fieldManager=m" for value in _BOOLEANS), "dryRun=x"):
        yield f"apply?{query}", [request("PATCH", f"{MAPS}/a?{query}", applied, media=APPLY, observe="headers")]
    for query in (
        *(f"gracePeriodSeconds{value}" for value in ("", "=0", "=-1", "=x")), "orphanDependents", "orphanDependents=0",
        "orphanDependents=f", "propagationPolicy", "propagationPolicy=orphan", "propagationPolicy=Foreground",
        "orphanDependents=0&propagationPolicy=Orphan", "dryRun", "dryRun=All&dryRun=All", "uid=other", "uid=",
    ):  # fmt: skip
        yield f"delete?{query}", [request("DELETE", f"{MAPS}/a?{query}"), listed]
    yield "delete?resourceVersion=1", [request("DELETE", f"{MAPS}/a?resourceVersion=1", observe="status"), listed]
    for body in ("null", " null\n", "{}", "", " ", "[]", '""', '{"dryRun":null}', '{"dryRun":["All","All"]}'):
        yield f"delete with {body!r}", [request("DELETE", f"{MAPS}/a?propagationPolicy=Orphan", body), listed]
    for query in ("labelSelector=x", "labelSelector=x;", "limit=", "dryRun=All", "watch=False", "uid=other"):
        yield f"delete all?{query}", [request("DELETE", f"{MAPS}?{query}", observe="headers"), listed]


def _with_pod(*requests: Request, **spec: object) -> list[Request]:
    annotations = {"kubectl.kubernetes.io/default-container": "c"}
    spec = {"nodeName": NODE, "containers": [{"name": "c", "image": "i"}], **spec}
    return [
        request("POST", "/api/v1/namespaces/@/serviceaccounts", {"metadata": {"name": "default"}}, observe="status"),
        request("POST", PODS, {"metadata": {"name": "p", "annotations": annotations}, "spec": spec}, observe="status"),
        *requests,
    ]


def _streams() -> Scenarios:
    for query in (
        *(f"follow{value}&previous{value}&timestamps{value}" for value in _BOOLEANS),
        *(f"tailLines{value}" for value in _INTEGERS),
        "limitBytes=0&sinceSeconds=0&tailLines=-1", "sinceSeconds=0&sinceTime=2020-01-01T00:00:00Z", "sinceTime",
        "sinceTime=x", "sinceTime=2020-01-01T00:00:00.5Z", "sinceTime=2020-01-01T00:00:00+01:00", "container",
        "container=c&container=x", "insecureSkipTLSVerifyBackend=True", "stream=Stdout", "watch=true", "tail=1",
    ):  # fmt: skip
        yield f"log?{query}", _with_pod(request("GET", f"{PODS}/p/log?{query}"))
    containers = {kind: [{"name": name, "image": "i"} for name in names] for kind, names in
                  {"containers": "cd", "initContainers": "i"}.items()}  # fmt: skip
    yield "log of several containers", _with_pod(request("GET", f"{PODS}/p/log"), **containers)
    for target in (
        *(f"exec?stdin{value}&stdout=True&stderr{value}&tty{value}&command=a" for value in _BOOLEANS),
        "exec?command=sh&command=&command=a+b%26%3B&stdout=1", "exec?command=a;b&command=c&stdout=1",
        "attach?stdout=True&command=a", "portforward", "portforward?port=80",
        *(f"portforward?ports{value}" for value in ("", "=80", "=80,81&ports=82", "=0", "=65536", "=%2B1", "=80,")),
    ):  # fmt: skip
        yield target, _with_pod(request("POST", f"{PODS}/p/{target}", None, *_UPGRADE))
    yield "exec without an upgrade", _with_pod(request("POST", f"{PODS}/p/exec?command=a&stdout=1"))


def _attributes() -> Scenarios:
    """The message of a 403 shows the verb and the name that were authorized."""
    for method, target in (
        *(("GET", f"{MAPS}?watch{value}") for value in ("", "=False", "=f")),
        ("GET", f"{MAPS}/a?watch=true"),
        *(
            ("GET", f"{MAPS}?fieldSelector={selector}")
            for selector in (
                "metadata.name=a", "metadata.name==a", "metadata.name!=a", "metadata.namespace=@,metadata.name=a",
                "metadata.name=a,metadata.namespace=@", "metadata.name=a/b", "metadata.name=a%5C,b",
                "metadata.name=a,x", "metadata.name===a",
            )
        ),
        ("DELETE", f"{MAPS}?fieldSelector=metadata.name=a"),
        ("GET", "/api/v1/watch/namespaces/@/configmaps?fieldSelector=metadata.name=a"),
    ):  # fmt: skip
        yield f"{method} {target.removeprefix(MAPS)}", [request(method, target, None, "Impersonate-User: stranger")]
