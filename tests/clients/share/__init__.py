"""The scenarios of `tests/clients/queues`."""
