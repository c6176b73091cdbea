"""The scenarios of `tests/compatibility/clients/queues`."""
