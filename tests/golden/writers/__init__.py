"""Writes the state of cluster version 17 for `tests/golden/make`, with one module for each feature."""
