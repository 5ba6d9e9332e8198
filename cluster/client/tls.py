"""Client TLS for connections outside an `ApiClient`, re-exported from `cluster.machinery.kubeconfig`."""

from cluster.machinery.kubeconfig.credential_files import TlsFiles, build_context

__all__ = ["TlsFiles", "build_context"]
