"""Reproduces the messages and formats of Go and its libraries, which clients compare."""
