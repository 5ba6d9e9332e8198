"""Pods with each kind of volume that needs no driver, and with combinations of mounts."""

import itertools
from collections.abc import Iterator

from cluster.machinery.objects import Object
from tests.compare.containers.machine import HOST_FILES, USER_IMAGE
from tests.compare.containers.pods import CONFIG_MAP, VIEW, container, mount, refused, scenario, views, warning
from tests.compare.suite import Scenario


def _field(path: str, field_path: str, **fields: object) -> Object:
    return {"path": path, "fieldRef": {"fieldPath": field_path}, **fields}


_CONFIG_ITEMS = [{"key": "app.conf", "path": "deep/er/app.conf", "mode": 0o751}, {"key": "binary", "path": "./b"}]
_SECRET_ITEMS = [{"key": "tls.key", "path": "tls/key", "mode": 0}, {"key": "tls.key", "path": "copy"}]
_FIELDS = [_field("name", "metadata.name"), _field("meta/labels", "metadata.labels", mode=0o600)]
_SOURCES = [{"configMap": {"name": "settings"}}, {"secret": {"name": "keys"}}, {"downwardAPI": {"items": _FIELDS}}]
_TOKEN = {"serviceAccountToken": {"path": "token", "audience": "vault", "expirationSeconds": 600}}
READ_ONLY = {
    "config-map": {"configMap": {"name": "settings"}},
    "secret": {"secret": {"secretName": "keys"}},
    "downward": {"downwardAPI": {"items": _FIELDS}},
    "projected": {"projected": {"sources": [*_SOURCES, _TOKEN]}},
}
WRITABLE = {
    "disk": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory"}},
    "host": {"hostPath": {"path": "$DIRECTORY"}},
}
_ALL = {**READ_ONLY, **WRITABLE}
_OWNERS = {
    "root": {},
    "fs-group": {"fsGroup": 2000},
    "fs-group-zero": {"fsGroup": 0},
    "user": {"runAsUser": 1000},
    "user-and-fs-group": {"runAsUser": 1000, "fsGroup": 2000, "fsGroupChangePolicy": "OnRootMismatch"},
}
_LABELS = {"labels": {"app": "web", "tier": ""}}


def _volumes(sources: dict[str, Object]) -> list[Object]:
    return [{"name": name, **source} for name, source in sources.items()]


def _mounted(name: str, sources: dict[str, Object], mounts: list[Object] | None = None, **spec: object) -> Scenario:
    """Return a Pod with these volumes. By default each is mounted at its name."""
    main = {"volumeMounts": mounts or [mount(volume, f"/{volume}") for volume in sources], **spec.pop("main", {})}
    return scenario(f"volumes/{name}", main, volumes=_volumes(sources), **{"metadata": _LABELS, **spec})


def _with(source: Object, **fields: object) -> Object:
    return {kind: {**defaults, **fields} for kind, defaults in source.items()}


def _modes() -> Iterator[Scenario]:
    for owner, context in _OWNERS.items():
        yield _mounted(f"kinds/{owner}", _ALL, securityContext=context)
        items = {
            "config-map": _with(READ_ONLY["config-map"], items=_CONFIG_ITEMS),
            "secret": _with(READ_ONLY["secret"], items=_SECRET_ITEMS, defaultMode=0o400),
            "projected": {
                "projected": {
                    "sources": [
                        {"configMap": {"name": "settings", "items": _CONFIG_ITEMS}},
                        {"secret": {"name": "keys", "items": _SECRET_ITEMS}},
                    ]
                }
            },
        }
        yield _mounted(f"items/{owner}", items, securityContext=context)
    for mode, owner in itertools.product((0, 0o400, 0o777), ("root", "user-and-fs-group")):
        sources = {name: _with(source, defaultMode=mode) for name, source in READ_ONLY.items()}
        yield _mounted(f"mode-{mode:03o}/{owner}", sources, securityContext=_OWNERS[owner])
    for name, user in (("same-user", 1000), ("different-users", 1001)):
        other = container("other", securityContext={"runAsUser": user})
        main = {"securityContext": {"runAsUser": 1000}}
        yield _mounted(f"token/{name}", {"token": {"projected": {"sources": [_TOKEN]}}}, main=main, others=[other])
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "app"}}
    listing = {"exec": {"command": "cd /var/run/secrets/kubernetes.io/serviceaccount && stat -Lc '%n %a %u:%g' *"}}
    yield scenario(
        "volumes/token/automatic",
        steps=[VIEW, listing],
        objects=[account],
        automountServiceAccountToken=True,
        serviceAccountName="app",
        serviceAccount="app",
    )
    chmod = container("init", command=["sh", "-c", "busybox chmod 700 /d /m && busybox chown 70:70 /d /m"])
    chmod["volumeMounts"] = [mount("disk", "/d"), mount("memory", "/m")]
    for owner in ("root", "fs-group"):
        yield _mounted(f"changed-by-init/{owner}", WRITABLE, initContainers=[chmod], securityContext=_OWNERS[owner])


def _contents() -> Iterator[Scenario]:
    absent = [{"key": "absent", "path": "absent"}]
    yield _mounted(
        "optional",
        {
            "no-config-map": {"configMap": {"name": "absent", "optional": True}},
            "no-secret": {"secret": {"secretName": "absent", "optional": True, "items": absent}},
            "no-key": {"configMap": {"name": "settings", "optional": True, "items": [*absent, *_CONFIG_ITEMS]}},
            "projected": {
                "projected": {
                    "sources": [
                        {"configMap": {"name": "absent", "optional": True}},
                        {"secret": {"name": "keys", "optional": True, "items": absent}},
                    ]
                }
            },
        },
    )
    empty = {
        "no-sources": {"projected": {}},
        "empty-source": {"projected": {"sources": [{}, {"downwardAPI": {}}]}},
        "no-items": {"downwardAPI": {}},
        "no-kind": {},
    }
    yield _mounted("empty", empty)
    other = {**CONFIG_MAP, "metadata": {"name": "other"}, "data": {"app.conf": "last"}}
    overlap = {"projected": {"sources": [{"configMap": {"name": name}} for name in ("settings", "other")]}}
    yield _mounted("same-path-twice", {"v": overlap}, objects=[other])
    notes = {"control": "a\r\n\t\x01\x7f\a", "quotes": "\"\\'", "unicode": "é\u00a0\u2028😀", "empty": ""}
    paths = ("annotations", "annotations['control']", "labels['absent']", "namespace", "uid")
    fields = [_field(f"f{index}", f"metadata.{path}") for index, path in enumerate(paths)]
    yield _mounted("downward/fields", {"v": {"downwardAPI": {"items": fields}}}, metadata={"annotations": notes})
    amounts = [
        {"path": name, "resourceFieldRef": {"containerName": "main", "resource": name, "divisor": divisor}}
        for name, divisor in (("limits.cpu", "1m"), ("requests.cpu", "1"), ("limits.memory", "1Mi"))
    ]
    yield _mounted(
        "downward/resources",
        {
            "v": {"downwardAPI": {"items": amounts}},
            "p": {"projected": {"sources": [{"downwardAPI": {"items": amounts}}]}},
        },
        main={"resources": {"limits": {"cpu": "250m", "memory": "50M"}, "requests": {"cpu": "10m"}}},
    )
    limit = {"limits": {"memory": "64Mi"}}
    sizes = {
        "small": {"emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
        "large": {"emptyDir": {"medium": "Memory", "sizeLimit": "1Ti"}},
        "disk": {"emptyDir": {"sizeLimit": "5Mi"}},
        "secret": READ_ONLY["secret"],
    }
    yield _mounted("size/no-limit", sizes)
    yield _mounted("size/container-limit", sizes, main={"resources": limit})
    yield _mounted("size/pod-limit", sizes, resources=limit)
    yield _mounted("size/partial-limits", sizes, main={"resources": limit}, others=[container("other")])
    image = {"v": {"image": {"reference": USER_IMAGE, "pullPolicy": "Never"}}}
    listing = {"exec": {"command": "ls /v /v/etc; cat /v/etc/group; touch /v/new"}}
    yield _mounted("image", image, steps=[{"until": {"status": {"phase": "Running"}}}, listing])
    for name, source in {
        "config-map": {"configMap": {"name": "absent"}},
        "secret": {"secret": {"secretName": "absent"}},
        "config-map-key": {"configMap": {"name": "settings", "items": absent}},
        "secret-key": {"secret": {"secretName": "keys", "items": absent}},
        "projected": {"projected": {"sources": [{"secret": {"name": "a"}}, {"configMap": {"name": "b"}}]}},
        "medium": {"emptyDir": {"medium": "Tape"}},
        "huge-pages": {"emptyDir": {"medium": "HugePages"}},
    }.items():
        yield _mounted(f"missing/{name}", {"v": source}, steps=[warning("FailedMount")])


def _nested() -> Iterator[Scenario]:
    for (outer, source), order in itertools.product(_ALL.items(), ("outer-first", "inner-first")):
        inner = {name: definition for name, definition in _ALL.items() if name not in (outer, "host")}
        mounts = [mount(outer, "/etc/app"), *(mount(name, f"/etc/app/in/{name}") for name in inner)]
        context = _OWNERS["root" if order == "outer-first" else "fs-group"]
        mounts = mounts if order == "outer-first" else mounts[::-1]
        yield _mounted(f"nested/{outer}/{order}", {outer: source, **inner}, mounts, securityContext=context)
    sources = {"a": READ_ONLY["config-map"], "b": READ_ONLY["secret"], "c": WRITABLE["disk"]}
    for name, mounts in {
        "three-levels": [mount("a", "/a"), mount("b", "/a/b"), mount("c", "/a/b/c"), mount("c", "/a/b-c")],
        "unclean-paths": [mount("a", "/a/"), mount("b", "/a//x/./b/"), mount("c", "/ab")],
        "in-itself": [mount("a", "/a"), mount("a", "/a/again")],
        "mounted-twice": [mount("a", "/a"), mount("a", "/b"), mount("c", "/b/only-in-b")],
        "over-a-key": [mount("a", "/a"), mount("b", "/a/app.conf")],
        "directory-sub-path": [mount("a", "/a"), mount("c", "/a/data", subPath="data")],
        "file-in-empty-dir": [mount("c", "/c"), mount("a", "/c/conf/app.conf", subPath="app.conf")],
        "in-sub-path": [mount("c", "/c", subPath="part"), mount("b", "/c/tls")],
    }.items():
        yield _mounted(f"nested/{name}", sources, mounts)
    deep = {"a": _with(READ_ONLY["config-map"], items=_CONFIG_ITEMS), "c": WRITABLE["disk"]}
    yield _mounted("nested/beside-an-item", deep, [mount("a", "/a"), mount("c", "/a/deep/cache")])
    other = container("other", volumeMounts=[mount("a", "/a"), mount("b", "/a/tls")])
    yield _mounted(
        "nested/in-another-container", sources, [mount("a", "/a")], others=[other], steps=views("main", "other")
    )
    yield _mounted(
        "nested/service-account", sources, [mount("b", "/var/run/secrets")], automountServiceAccountToken=True
    )
    file = [mount("a", "/a"), mount("b", "/a/app.conf", subPath="tls.key")]
    yield _mounted("nested/file-over-a-key", sources, file, steps=[{"starts": {}}], restartPolicy="Never")


def _sub_paths() -> Iterator[Scenario]:
    for owner in ("root", "fs-group"):
        for name, source in _ALL.items():
            mounts = [mount("v", "/missing", subPath="new/directory"), mount("v", "/whole")]
            yield _mounted(f"sub-path/missing/{name}/{owner}", {"v": source}, mounts, securityContext=_OWNERS[owner])
        files = [
            mount("config-map", "/etc/app.conf", subPath="app.conf"),
            mount("secret", "/key", subPath="tls.key"),
            mount("downward", "/meta", subPath="meta"),
            mount("projected", "/token", subPath="./token"),
            mount("config-map", "/dot", subPath="."),
        ]
        yield _mounted(f"sub-path/files/{owner}", READ_ONLY, files, securityContext=_OWNERS[owner])
    disk = {"v": WRITABLE["disk"]}
    env = [
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        *({"name": name, "value": value} for name, value in (("EMPTY", ""), ("UP", "../x"), ("ROOT", "/x"))),
    ]
    mounts = [mount("v", "/logs", subPathExpr="logs/$(POD)-$$(POD)", readOnly=True), mount("v", "/whole")]
    yield _mounted("sub-path/expression", disk, mounts, main={"env": env})
    for name in ("EMPTY", "UP", "ROOT", "ABSENT"):
        main = {"env": env, "volumeMounts": [mount("v", "/v", subPathExpr=f"$({name})")]}
        yield refused(f"volumes/sub-path/expression-{name.lower()}", main, volumes=_volumes(disk))
    host = {"v": {"hostPath": {"path": HOST_FILES}}}
    yield _mounted("sub-path/link-inside", host, [mount("v", "/v", subPath="link", readOnly=True)])
    for name, sub_path in (("link-outside", "outside"), ("below-a-file", "file/x"), ("missing-outside", "outside/x")):
        main = {"volumeMounts": [mount("v", "/v", subPath=sub_path)]}
        yield refused(f"volumes/sub-path/{name}", main, volumes=_volumes(host))


def _flags() -> Iterator[Scenario]:
    yield _mounted("read-only", _ALL, [mount(name, f"/{name}", readOnly=True) for name in _ALL])
    yield _mounted("not-read-only", READ_ONLY, [mount(name, f"/{name}", readOnly=False) for name in READ_ONLY])
    host = {"v": {"hostPath": {"path": f"{HOST_FILES}/with-mount"}}}
    for mode in ("Disabled", "IfPossible", "Enabled"):
        yield _mounted(f"recursive/{mode}", host, [mount("v", "/v", readOnly=True, recursiveReadOnly=mode)])
    for mode in ("None", "HostToContainer", "Bidirectional"):
        mounts = [mount(name, f"/{name}", mountPropagation=mode) for name in WRITABLE]
        main = {"securityContext": {"privileged": mode == "Bidirectional"}}
        yield _mounted(f"propagation/{mode}", WRITABLE, mounts, main=main)
    sources = {"conf": READ_ONLY["config-map"], **WRITABLE}
    for name, mounts in {
        "hosts": [mount("conf", "/etc/hosts", subPath="app.conf")],
        "hostname-and-resolver": [mount("conf", f"/etc/{f}", subPath="app.conf") for f in ("hostname", "resolv.conf")],
        "shared-memory": [mount("memory", "/dev/shm")],
        "relative": [mount("disk", "data")],
        "termination-log": [mount("conf", "/dev/termination-log", subPath="app.conf")],
    }.items():
        yield _mounted(f"over/{name}", sources, mounts)
    yield _mounted("termination-log-in-volume", WRITABLE, main={"terminationMessagePath": "/disk/last"})


def _host_paths() -> Iterator[Scenario]:
    targets = {
        "Directory": "directory", "DirectoryOrCreate": "link", "File": "file", "FileOrCreate": "file",
        "Socket": "socket", "CharDevice": "character", "BlockDevice": "block", "": "link",
    }  # fmt: skip
    sources = {
        kind.lower() or "unset": {"hostPath": {"path": f"{HOST_FILES}/{name}", "type": kind}}
        for kind, name in targets.items()
    }
    yield _mounted("host-path/existing", sources, securityContext=_OWNERS["fs-group"])
    created = {
        name: {"hostPath": {"path": f"$DIRECTORY/{path}", "type": kind}}
        for name, path, kind in (
            ("dir", "a/b", "DirectoryOrCreate"),
            ("file", "f", "FileOrCreate"),
            ("unset", "c/d", ""),
        )
    }
    yield _mounted("host-path/created", created)
    wrong = [(kind, "directory" if kind.startswith("File") else "file") for kind in targets if kind]
    for kind, name in (*wrong, ("Directory", "absent"), ("File", "absent"), ("FileOrCreate", "absent/file")):
        source = {"hostPath": {"path": f"{HOST_FILES}/{name}", "type": kind}}
        yield _mounted(f"host-path/{kind}/{name}", {"v": source}, steps=[warning("FailedMount")])


def _local_volumes() -> Iterator[Scenario]:
    """The files of these volumes are in place before the Pod. The root of `matching` already has the fsGroup."""
    size, modes = {"storage": "1Mi"}, ["ReadWriteOnce"]
    term = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}]}
    for root, policy in itertools.product(("matching", "different"), ("Always", "OnRootMismatch")):
        volume = {
            "capacity": size,
            "accessModes": modes,
            "local": {"path": f"{HOST_FILES}/local/{root}-{policy}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "mountOptions": ["noexec"],
        }
        claim = {"accessModes": modes, "resources": {"requests": size}, "volumeName": "$NAMESPACE"}
        objects = [
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "$NAMESPACE"}, "spec": volume},
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim},
        ]
        yield _mounted(
            f"local/{root}-{policy}",
            {"v": {"persistentVolumeClaim": {"claimName": "data"}}},
            objects=objects,
            steps=[{"bind": "data"}, VIEW],
            securityContext={"fsGroup": 2000, "fsGroupChangePolicy": policy},
        )


def _updates() -> Iterator[Scenario]:
    def after(*files: tuple[str, str]) -> Object:
        return {"view": {"until": {"files": {path: f"*{content}" for path, content in files}}}, "as": "updated"}

    changes = [
        {"patch": {"resource": "configmaps", "name": "settings", "body": {"data": {"EMPTY": None, "new": "2"}}}},
        {"patch": {"resource": "secrets", "name": "keys", "body": {"stringData": {"tls.key": "renewed"}}}},
        {"patch": {"body": {"metadata": {"labels": {"tier": "back"}}}}},
    ]
    mounts = [
        *(mount(name, f"/{name}") for name in READ_ONLY),
        mount("disk", "/config-map/cache"),
        mount("secret", "/projected/tls"),
        mount("secret", "/fixed", subPath="tls.key"),
    ]
    new = [("/config-map/..$TIME/new", "2"), ("/secret/..$TIME/tls.key", "renewed")]
    new += [("/projected/..$TIME/new", "2"), ("/projected/..$TIME/tls.key", "renewed")]
    new += [(f"/{name}/..$TIME/meta/labels", 'tier="back"') for name in ("downward", "projected")]
    for owner in ("root", "user-and-fs-group"):
        steps = [VIEW, *changes, after(*new)]
        yield _mounted(f"update/{owner}", _ALL, mounts, steps=steps, securityContext=_OWNERS[owner])
    late = {"create": {**CONFIG_MAP, "metadata": {"name": "late"}}}
    optional = {"v": {"configMap": {"name": "late", "optional": True}}}
    yield _mounted("update/created", optional, steps=[VIEW, late, after(("/v/app.conf", "..data/app.conf"))])
    deletion = {"delete": {"resource": "configmaps", "name": "settings"}}
    gone = {"view": {"until": {"files": {"/v/..$TIME/app.conf": None}}}, "as": "updated"}
    yield _mounted("update/deleted", {"v": _with(READ_ONLY["config-map"], optional=True)}, steps=[VIEW, deletion, gone])


def scenarios() -> Iterator[Scenario]:
    for group in (_updates, _local_volumes, _modes, _contents, _nested, _sub_paths, _flags, _host_paths):
        yield from group()
