"""What the programs in tests and benches share. Some modules need confluent-kafka, the others only Python."""

from . import evidence

evidence.watch_cleanups()
