"""The scenarios of `tests/compatibility/clients/identity`."""
