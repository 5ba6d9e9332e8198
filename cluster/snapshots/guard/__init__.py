"""`etcd-guard`: keeps a host from serving a store that a restore has replaced, and rejoins it."""
