"""
A gRPC client over HTTP/2, for etcd and the container runtime (CRI).

Messages are opaque bytes that the caller encodes. `channel` is the public interface, `connection` is one HTTP/2
connection, and `frames` and `headers` implement the wire format without I/O.
"""
