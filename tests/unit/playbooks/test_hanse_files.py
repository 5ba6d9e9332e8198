"""The `hanse_files` module: accurate diffs, idempotence, complete cleanup, and no changes to unrelated files."""

import base64
import importlib.util
import os
import pathlib
from types import ModuleType
from typing import Any

import pytest

MODULE = pathlib.Path(__file__).parents[3] / "playbooks" / "library" / "hanse_files.py"


@pytest.fixture
def module(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The module, with temporary unit and record directories, and files owned by the user running the tests."""
    spec = importlib.util.spec_from_file_location("hanse_files", MODULE)
    assert spec is not None
    assert spec.loader is not None
    loaded = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(loaded)
    monkeypatch.setattr(loaded, "RECORDS", tmp_path / "records")
    monkeypatch.setattr(loaded, "UNIT_DIR", tmp_path / "units")
    monkeypatch.setattr(loaded, "owner_of", lambda entry: (os.getuid(), os.getgid()))
    return loaded


def state(**fields: Any) -> dict[str, Any]:
    lists: dict[str, Any] = {
        name: [] for name in ("users", "directories", "files", "secrets", "renewed", "links", "units")
    }
    return {"role": "r", "release": "1", **lists, **fields}


def install(module: ModuleType, params: dict[str, Any], check: bool = False) -> Any:
    installer = module.Installer(check)
    module.write_files(params, installer)
    return installer


def test_second_run_changes_nothing(module: ModuleType, tmp_path: pathlib.Path) -> None:
    desired = state(
        directories=[{"path": str(tmp_path / "etc"), "mode": "0750"}],
        files=[{"path": str(tmp_path / "etc/a.conf"), "content": "a\n", "mode": "0640"}],
        links=[{"path": str(tmp_path / "current"), "target": "etc"}],
        units=[{"name": "x.service", "content": "[Service]\nExecStart=/bin/true\n"}],
    )

    first, second = install(module, desired), install(module, desired)

    assert len(first.paths) == 5
    assert second.paths == []
    assert not second.units_changed
    assert (tmp_path / "etc/a.conf").stat().st_mode & 0o777 == 0o640


def test_optional_file_never_replaces_or_removes_the_hosts_own(module: ModuleType, tmp_path: pathlib.Path) -> None:
    own, added = tmp_path / "own", tmp_path / "added"
    own.write_text("the host's")
    for content in ("first", "second"):
        install(module, state(files=[{"path": str(p), "content": content, "optional": True} for p in (own, added)]))
        assert (own.read_text(), added.read_text()) == ("the host's", content)

    module.uninstall_role(state(), module.Installer(False))

    assert (own.exists(), added.exists()) == (True, False)


def test_check_mode_reports_the_diff_and_changes_nothing(module: ModuleType, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "a.conf"
    path.write_text("old\n")
    desired = state(files=[{"path": str(path), "content": "new\n"}])

    installer = install(module, desired, check=True)

    assert installer.diffs == [
        {"before_header": str(path), "after_header": str(path), "before": "old\n", "after": "new\n"}
    ]
    assert path.read_text() == "old\n"
    assert not module.RECORDS.exists()


def test_secret_is_written_and_reported_without_its_content(module: ModuleType, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "a.key"
    content = base64.b64encode(b"topsecret").decode()

    installer = install(module, state(secrets=[{"path": str(path), "content": content, "mode": "0600"}]))

    assert path.read_bytes() == b"topsecret"
    assert path.stat().st_mode & 0o777 == 0o600
    assert installer.paths == [module.SECRETS]
    assert installer.diffs == []


def test_obsolete_files_are_removed_and_unmanaged_files_are_kept(module: ModuleType, tmp_path: pathlib.Path) -> None:
    managed, unmanaged = tmp_path / "d/managed", tmp_path / "d/unmanaged"
    install(module, state(directories=[{"path": str(tmp_path / "d")}], files=[{"path": str(managed), "content": "1"}]))
    unmanaged.write_text("2")

    install(module, state())

    assert not managed.exists()
    assert unmanaged.read_text() == "2"


def test_empty_role_creates_nothing(module: ModuleType) -> None:
    installer = install(module, state())

    assert installer.paths == []
    assert not module.RECORDS.exists()


def test_uninstall_removes_everything_that_was_created(module: ModuleType, tmp_path: pathlib.Path) -> None:
    directory = tmp_path / "made"
    install(
        module,
        state(
            directories=[{"path": str(directory)}, {"path": str(directory / "sub")}],
            files=[{"path": str(directory / "sub/f"), "content": "1"}],
            units=[{"name": "x.service", "content": "[Service]\n"}],
        ),
    )
    installer = module.Installer(False)

    module.uninstall_role(state(), installer)

    assert not directory.exists()
    assert not (tmp_path / "units/x.service").exists()
    assert list(module.RECORDS.iterdir()) == []


@pytest.mark.parametrize("change", ["release", "content", "input"])
def test_unit_input_hash_changes_with_its_inputs(module: ModuleType, tmp_path: pathlib.Path, change: str) -> None:
    def installed(release: str, content: str, setting: str) -> str:
        config = str(tmp_path / "x.conf")
        unit = {"name": "x.service", "content": content, "inputs": [config]}
        install(module, state(release=release, files=[{"path": config, "content": setting}], units=[unit]))
        return (tmp_path / "units/x.service").read_text()

    before = installed("1", "[Service]\nExecStart=/a\n", "s")
    after = installed(
        "2" if change == "release" else "1",
        "[Service]\nExecStart=/b\n" if change == "content" else "[Service]\nExecStart=/a\n",
        "t" if change == "input" else "s",
    )

    def inputs(text: str) -> str:
        return next(line for line in text.splitlines() if "HANSE_INPUTS" in line)

    assert inputs(before) != inputs(after)


def test_failed_write_keeps_the_old_file_and_leaves_no_temporary_file(
    module: ModuleType, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "etc" / "a.conf"
    path.parent.mkdir()
    path.write_text("old")

    def full(source: str, target: pathlib.Path) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(module.os, "replace", full)
    with pytest.raises(OSError, match="No space left"):
        module.Installer(False).file({"path": str(path)}, b"new")

    assert path.read_text() == "old"
    assert [p.name for p in path.parent.iterdir()] == ["a.conf"]


def test_unit_is_enabled_for_its_wanted_by_target(module: ModuleType) -> None:
    units = [
        {"name": "a.service", "content": "[Service]\n"},
        {"name": "b.timer", "content": "[Timer]\n", "wanted_by": "a.service"},
        {"name": "c.service", "content": "[Service]\n", "wanted_by": ""},
    ]
    install(module, state(units=units))

    links = sorted(str(path.relative_to(module.UNIT_DIR)) for path in module.UNIT_DIR.glob("*.wants/*"))
    assert links == ["a.service.wants/b.timer", "multi-user.target.wants/a.service"]

    install(module, state(units=units[:1]))
    assert [path.name for path in module.UNIT_DIR.glob("*.wants/*")] == ["a.service"]
    assert not (module.UNIT_DIR / "c.service").exists()


def test_pair_renewed_by_the_host_is_kept_until_another_is_sent(module: ModuleType, tmp_path: pathlib.Path) -> None:
    stem, certificate, key = (tmp_path / name for name in ("a", "a.crt", "a.key"))

    def sent(word: str) -> dict[str, Any]:
        content = base64.b64encode(word.encode()).decode()
        secrets = [{"path": str(path), "content": content, "mode": "0600"} for path in (certificate, key)]
        return state(secrets=secrets, renewed=[str(stem)])

    install(module, sent("first"))
    for path in (certificate, key):
        path.write_bytes(b"the host's own")

    assert install(module, sent("first")).paths == []
    assert certificate.read_bytes() == b"the host's own"
    assert install(module, sent("second")).paths == [module.SECRETS] * 2
    assert certificate.read_bytes() == key.read_bytes() == b"second"


def test_incomplete_pair_is_replaced_entirely(module: ModuleType, tmp_path: pathlib.Path) -> None:
    files = [str(tmp_path / name) for name in ("a.crt", "a.key")]
    secrets = [{"path": path, "content": base64.b64encode(b"sent").decode()} for path in files]
    desired = state(secrets=secrets, renewed=[str(tmp_path / "a")])
    install(module, desired)
    pathlib.Path(files[0]).write_bytes(b"the host's own")
    pathlib.Path(files[1]).unlink()

    assert install(module, desired).paths == [module.SECRETS] * 2


def test_private_file_has_no_content_in_the_diff(module: ModuleType, tmp_path: pathlib.Path) -> None:
    path = str(tmp_path / "a.conf")

    private = install(module, state(files=[{"path": path, "content": "password", "mode": "0600"}]))
    public = install(module, state(files=[{"path": path, "content": "public"}]))

    assert private.paths == public.paths == [path]
    assert "password" not in repr([private.diffs, public.diffs])


def test_exclusive_role_takes_over_no_file(module: ModuleType, tmp_path: pathlib.Path) -> None:
    role = state(files=[{"path": str(tmp_path / "a.conf"), "content": "a"}])
    with pytest.raises(module.RejectedError, match="Hanse's own"):
        module.reject_foreign_files(role, [role, {**role, "role": "other"}])

    install(module, role)
    module.reject_foreign_files(role, [role])

    with pytest.raises(module.RejectedError, match="already exists"):
        module.reject_foreign_files({**role, "role": "new"}, [])


def test_directory_with_data_is_not_mounted(module: ModuleType, tmp_path: pathlib.Path) -> None:
    mounts = {str(tmp_path / "target"): str(tmp_path / "disk")}
    (tmp_path / "disk" / "lost+found").mkdir(parents=True)
    assert module.pending_mounts(mounts) == mounts

    (tmp_path / "disk" / "photos").mkdir()

    with pytest.raises(module.RejectedError, match="is not empty"):
        module.pending_mounts(mounts)


def test_dropped_sysctl_gets_its_original_value(
    module: ModuleType, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "SYSCTL_DIR", tmp_path)
    monkeypatch.setattr(module, "ORIGINAL_SYSCTLS", tmp_path / "originals.json")
    (tmp_path / "vm").mkdir()
    (tmp_path / "vm/swappiness").write_text("60\n")
    seen = []

    for sysctls in ({"vm.swappiness": "1"}, {"vm.swappiness": "2"}, {}):
        module.set_own_sysctls(sysctls, module.Installer(False))
        seen.append((tmp_path / "vm/swappiness").read_text())

    assert seen == ["1\n", "2\n", "60\n"]
    with pytest.raises(module.RejectedError, match=r"no parameter vm\.swapiness"):
        module.set_own_sysctls({"vm.swapiness": "1"}, module.Installer(False))


OWN_CONFIGURATION = "# Written by `provision`; changes are overwritten.\nversion = 2\n"


def runtime_role(folder: pathlib.Path) -> dict[str, Any]:
    return state(
        files=[{"path": str(folder / "config.toml"), "content": OWN_CONFIGURATION}],
        units=[{"name": "containerd.service", "content": "[Service]\nExecStart=/bin/true\n"}],
    )


@pytest.mark.parametrize("ending", ["uninstall", "no longer wanted"])
def test_the_hosts_own_files_return_when_the_role_gives_their_paths_up(module, tmp_path, ending):
    configuration, unit = tmp_path / "config.toml", tmp_path / "units/containerd.service"
    configuration.write_text("the host's")
    unit.parent.mkdir()
    unit.symlink_to("/dev/null")

    install(module, runtime_role(tmp_path), check=True)
    assert configuration.read_text() == "the host's"
    install(module, runtime_role(tmp_path))
    configuration.write_text("damaged")
    install(module, runtime_role(tmp_path))
    assert configuration.read_text() == OWN_CONFIGURATION
    for _ in range(2):
        if ending == "uninstall":
            module.uninstall_role(state(), module.Installer(False))
        else:
            install(module, state())

    assert (configuration.read_text(), os.readlink(unit)) == ("the host's", "/dev/null")
    assert list(tmp_path.rglob("*.before-hanse")) == []


def test_files_of_an_installation_whose_record_was_lost_are_not_kept(module, tmp_path):
    install(module, runtime_role(tmp_path))
    (tmp_path / "records/r.json").unlink()

    install(module, runtime_role(tmp_path))

    assert list(tmp_path.rglob("*.before-hanse")) == []


def test_a_link_that_moves_a_directory_to_another_disk_stays(module, tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "kubelet").symlink_to(tmp_path / "disk")
    install(module, state(directories=[{"path": str(tmp_path / "kubelet")}]))

    module.uninstall_role(state(), module.Installer(False))

    assert (tmp_path / "kubelet").is_symlink()
