"""Finds the fields of a JSON Schema that a document never sets."""

from collections.abc import Iterator

from harness.web import Json


def unset_fields(schema: Json, document: Json) -> set[str]:
    """Fields as `DEFINITION.FIELD`. A definition with several uses is covered by all of them together."""
    declared = set(_declared(schema, ""))
    for name, definition in schema["$defs"].items():
        declared.update(_declared(definition, name))
    return declared - set(_used(schema["$defs"], schema, "", document))


def _declared(node: Json, path: str) -> Iterator[str]:
    for name, field in node.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from _declared(field, f"{path}.{name}")
    for inner in (*node.get("anyOf", ()), node.get("items"), node.get("additionalProperties")):
        if isinstance(inner, dict):
            yield from _declared(inner, path)


def _used(definitions: Json, node: Json, path: str, value: object) -> Iterator[str]:
    if "$ref" in node:
        name = node["$ref"].rsplit("/", 1)[1]
        yield from _used(definitions, definitions[name], name, value)
    for choice in node.get("anyOf", ()):
        yield from _used(definitions, choice, path, value)
    if isinstance(value, list):
        for item in value:
            yield from _used(definitions, node.get("items", {}), path, item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if name in node.get("properties", {}) and item not in (None, [], {}):
                yield f"{path}.{name}"
                yield from _used(definitions, node["properties"][name], f"{path}.{name}", item)
            elif isinstance(node.get("additionalProperties"), dict):
                yield from _used(definitions, node["additionalProperties"], path, item)
