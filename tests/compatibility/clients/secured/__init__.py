"""The parts of the script `security`."""
