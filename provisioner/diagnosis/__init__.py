"""Collection of troubleshooting data about a cluster, with secrets redacted."""
