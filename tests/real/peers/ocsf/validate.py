"""Validates a file of OCSF events against the schema version that each states, and prints their types."""

import json
import sys
from functools import cache
from pathlib import Path

from jsonschema import Draft202012Validator
from ocsf_json_schema import OcsfJsonSchemaEmbedded, get_ocsf_schema


@cache
def validator(version: str, class_uid: int) -> Draft202012Validator:
    schemas = OcsfJsonSchemaEmbedded(get_ocsf_schema(version=version))
    name = schemas.lookup_class_name_from_uid(class_uid=class_uid)
    return Draft202012Validator(schemas.get_class_schema(class_name=name, profiles=[]))


def main() -> None:
    types: set[int] = set()
    for number, line in enumerate(Path(sys.argv[1]).read_text(encoding="utf-8").splitlines(), 1):
        event = json.loads(line)
        for error in validator(event["metadata"]["version"], event["class_uid"]).iter_errors(event):
            sys.exit(f"line {number}, {error.json_path}: {error.message}")
        types.add(event["type_uid"])
    print(*sorted(types))


if __name__ == "__main__":
    main()
