"""
Generate cluster/kubelet/generated/ from the .proto files here: `python -m cluster.kubelet.build_protos`.

A build step (`make setup`); needs grpcio-tools, which hosts do not have.
"""

from pathlib import Path

HERE = Path(__file__).parent


def build() -> Path:
    """Write generated/*_pb2.py and return the directory. Raises RuntimeError if protoc fails."""
    from grpc_tools import protoc  # slow to import, and not installed on hosts

    target = HERE / "generated"
    target.mkdir(exist_ok=True)
    (target / "__init__.py").write_text("")
    for source in sorted(HERE.glob("*.proto")):
        code = protoc.main(["protoc", f"--proto_path={HERE}", f"--python_out={target}", str(source)])
        if code != 0:
            raise RuntimeError(f"protoc refused {source} with exit code {code}; its message is above")
    return target


if __name__ == "__main__":
    build()
