"""Measure the requests that a cluster's users lose during maintenance operations."""
