"""Run Hanse's or upstream's controller manager and scheduler as processes that listen on no port."""

import contextlib
import pathlib
import sys
from collections.abc import Iterator, Sequence

from tests.compare.suite import Side, upstream_program
from tests.integration.control_plane_processes import process

_PROGRAMS = {"cluster.controller_manager": "kube-controller-manager", "cluster.scheduler": "kube-scheduler"}
_UPSTREAM_FLAGS = ("--kube-api-qps=1000", "--kube-api-burst=2000")


@contextlib.contextmanager
def running_controllers(
    side: Side, kubeconfig: pathlib.Path, controllers: Sequence[str], flags: Sequence[str] = ()
) -> Iterator[None]:
    """Run the named controllers, such as `job-controller`. The log is written beside `kubeconfig`."""
    with _running(side, "cluster.controller_manager", kubeconfig, (f"--controllers={','.join(controllers)}", *flags)):
        yield


@contextlib.contextmanager
def running_scheduler(side: Side, kubeconfig: pathlib.Path, flags: Sequence[str] = ()) -> Iterator[None]:
    """Run the scheduler. The log is written beside `kubeconfig`."""
    with _running(side, "cluster.scheduler", kubeconfig, flags):
        yield


@contextlib.contextmanager
def _running(side: Side, module: str, kubeconfig: pathlib.Path, flags: Sequence[str]) -> Iterator[None]:
    name = _PROGRAMS[module]
    command = (sys.executable, "-m", module) if side == "hanse" else (upstream_program(name), *_UPSTREAM_FLAGS)
    common = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0")
    log = kubeconfig.with_name(f"{name}.log")
    with process(log, *command, *common, *flags) as program:
        try:
            yield
        finally:
            if program.poll() is not None:
                output = log.read_text(errors="replace")[-2000:]
                raise RuntimeError(f"{name} exited with status {program.returncode}: {output}")
