"""The scenarios of `tests/clients/identity`."""
