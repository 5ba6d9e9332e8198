"""Encodes response bodies for the client: compression and indentation."""
