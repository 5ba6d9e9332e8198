"""Limits that keep one client from delaying or exhausting the apiserver. See docs/limits.md."""
