"""Generates, runs and shrinks histories of an application with data. CONTRIBUTING.md describes it."""
