"""The types of the OpenAPI document as text. A schema's name links to `#name`."""

from typing import Any

import msgspec

Json = dict[str, Any]


def requirement(schema: Json, *, is_required: bool) -> str:
    if is_required:
        return "required"
    default = schema.get("default", "")
    return f"default `{_plain(default)}`" if "default" in schema and "$ref" not in schema else ""


def _plain(value: Any) -> str:
    return value if isinstance(value, str) and value else msgspec.json.encode(value).decode()


def type_text(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if "enum" in schema:
        return " | ".join(f"`{_plain(value)}`" for value in schema["enum"])
    if options := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(type_text(each) for each in options)
    return _simple(schema) + _bounds(schema)


def _simple(schema: Json) -> str:
    kind = str(schema.get("type", "any"))
    if kind == "array":
        return f"array of {type_text(schema.get('items') or {})}"
    values = schema.get("additionalProperties")
    if kind == "object" and isinstance(values, dict) and values:
        return f"map of string to {type_text(values)}"
    return {"date-time": "timestamp", "binary": "file"}.get(schema.get("format", ""), kind)


def _bounds(schema: Json) -> str:
    kinds: tuple[tuple[str, str, str], ...] = (
        ("minimum", "maximum", ""),
        ("minLength", "maxLength", " characters"),
        ("minItems", "maxItems", " items"),
    )
    bounds = (
        f" ({_range(schema.get(low), schema.get(high))}{unit})"
        for low, high, unit in kinds
        if low in schema or high in schema
    )
    return "".join(bounds)


def _range(low: Any, high: Any) -> str:
    if low is None:
        return f"at most {high}"
    return f"at least {low}" if high is None else f"{low} to {high}"
