"""Runs SQL on a topic's Iceberg table, as `sales`. Reads the JSON of `ottla table describe`."""

import json
import sys

from pyiceberg.table import StaticTable  # type: ignore[import-not-found]


def main() -> None:
    table = StaticTable.from_metadata(json.load(sys.stdin)["metadata_location"])
    print(table.scan().to_duckdb("sales").sql(sys.argv[1]))


if __name__ == "__main__":
    main()
