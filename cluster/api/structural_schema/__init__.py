"""Structural schemas of custom resources: validating the schemas, and validating and defaulting objects."""
