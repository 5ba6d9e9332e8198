"""Limits that keep one client from delaying or exhausting the apiserver. See docs/reference/apiserver-limits.md."""
