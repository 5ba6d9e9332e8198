"""The kinds, labels and annotations of automatic HTTPS."""
