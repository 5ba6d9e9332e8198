"""`python -m cluster.apiserver --etcd-servers=…`: run the apiserver."""

import sys

from cluster.apiserver import process
from cluster.apiserver.flags.upstream_defaults import is_from_envtest, with_upstream_defaults

if __name__ == "__main__":
    given = sys.argv[1:]
    # envtest never passes --anonymous-auth, but polls /healthz without credentials.
    sys.exit(process.run(with_upstream_defaults(given) if is_from_envtest(given) else given))
