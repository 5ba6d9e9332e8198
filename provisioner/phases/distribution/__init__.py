"""Get a release onto hosts with little traffic from the operator. See decisions/0024-hosts-pass-releases-on.md."""
