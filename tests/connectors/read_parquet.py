"""Prints the column types and the rows of a Parquet file as JSON, as pyarrow reads them."""

import json
import sys

import pyarrow.parquet


def as_text(value: object) -> str:
    """Converts bytes, decimals, dates and times, which JSON lacks."""
    return value.hex() if isinstance(value, bytes) else str(value)


def main(path: str) -> None:
    file = pyarrow.parquet.ParquetFile(path)
    table = file.read()
    table.validate(full=True)
    types = {field.name: str(field.type) for field in table.schema}
    print(json.dumps({"types": types, "row_groups": file.num_row_groups, "rows": table.to_pylist()}, default=as_text))


if __name__ == "__main__":
    main(sys.argv[1])
