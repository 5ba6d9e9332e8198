"""
Compare the CPU time of Hanse's gRPC client with grpcio's, and of the apiserver with and without its fast path.

Both sides alternate within one run and the best round counts, so the ratios are usable on a busy machine.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping

import grpc
import uvloop

from cluster.net.grpc.channel import Channel
from cluster.store.generated import etcd_pb2
from tests.bench import load
from tests.bench.control_plane import NAMESPACE, OBJECT_BYTES, Server, apiserver, etcd, seed
from tests.bench.figures import Figures

ROUNDS = 3
CALLS = 6400
OBJECTS = 500
_RANGE, _TXN = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Txn"
_COLLECTION = f"/api/v1/namespaces/{NAMESPACE}/configmaps"


def measure(figures: Figures) -> None:
    with etcd() as url:
        uvloop.run(_grpc(figures, url.removeprefix("http://")))
    _fast_path(figures)


def _report(figures: Figures, name: str, baseline: str, rounds: list[tuple[float, float]]) -> None:
    """Each round has the CPU microseconds per call of Hanse's code and of the baseline."""
    own, other = (min(side) for side in zip(*rounds, strict=True))
    figures.add(f"{name}: CPU", own, "us each")
    figures.add(f"{name}: CPU {baseline}", other, "us each")
    figures.add(f"{name}: ratio", other / own, "x")


async def _grpc(figures: Figures, target: str) -> None:
    put = etcd_pb2.RequestOp(request_put=etcd_pb2.PutRequest(key=b"/bench", value=b"x" * OBJECT_BYTES))
    write = etcd_pb2.TxnRequest(success=[put]).SerializeToString()
    read = etcd_pb2.RangeRequest(key=b"/bench").SerializeToString()
    channel = Channel(target)
    async with grpc.aio.insecure_channel(target, options=[("grpc.enable_http_proxy", 0)]) as library:

        async def compare(name: str, path: str, request: bytes, concurrency: int) -> None:
            method = library.unary_unary(path)
            rounds = [
                (
                    await _cpu_per_call(lambda: channel.unary(path, request, 30), concurrency),
                    await _cpu_per_call(lambda: method(request, timeout=30), concurrency),
                )
                for _ in range(ROUNDS)
            ]
            _report(figures, f"gRPC {name}, {concurrency} in flight", "with grpcio", rounds)

        await compare("write", _TXN, write, 64)
        await compare("read", _RANGE, read, 64)
        await compare("read", _RANGE, read, 1)
    await channel.close()


async def _cpu_per_call(call: Callable[[], Awaitable[bytes]], concurrency: int) -> float:
    """Return microseconds of CPU time per call, summed over all threads of this process."""

    async def caller() -> None:
        for _ in range(CALLS // concurrency):
            await call()

    started = time.process_time()
    await asyncio.gather(*(caller() for _ in range(concurrency)))
    return 1e6 * (time.process_time() - started) / CALLS


def _fast_path(figures: Figures) -> None:
    objects = [f"{_COLLECTION}/object-{number:06d}" for number in range(OBJECTS)]
    workloads: Mapping[str, Callable[[Server], load.Rate]] = {
        "GET": lambda server: load.requests(server.port, server.pid, objects, seconds=2),
        "LIST 500": lambda server: load.requests(server.port, server.pid, [f"{_COLLECTION}?limit=500"], seconds=2),
        "create ConfigMap": lambda server: load.creates(server, 2000),
        "create Pod": lambda server: load.creates(server, 1000, "pods"),
    }
    # Separate stores, so that neither server spends CPU time on watching the other's writes.
    with etcd() as first, etcd() as second:
        seed(first, 0, OBJECTS)
        seed(second, 0, OBJECTS)
        with apiserver(first) as fast, apiserver(second, module="tests.bench.without_fast_path") as slow:
            for name, workload in workloads.items():
                rounds = [(_cpu_per_request(workload(fast)), _cpu_per_request(workload(slow))) for _ in range(ROUNDS)]
                _report(figures, f"fast path, {name}", "without it", rounds)


def _cpu_per_request(rate: load.Rate) -> float:
    if rate.refused:
        raise SystemExit(f"the apiserver rejected {rate.refused} requests, so the comparison is invalid")
    return rate.cpu_microseconds
