"""What users would lose if this were released after that: the surfaces of two releases compared.

More is fine, also a wider choice of values. What is recorded of a surface is said in
`tests/recording/surface_of_release.py`.
"""

import importlib
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]

_AT_MOST = ("maximum", "maxLength", "maxItems", "exclusiveMaximum")
_AT_LEAST = ("minimum", "minLength", "minItems", "exclusiveMinimum")


def losses(then: Json, now: Json) -> Iterator[str]:
    """Yield what was there and is gone or means something else, as sentences."""
    yield from _commands(then["commands"], now["commands"])
    shapes = then["shapes"], now["shapes"]
    yield from _calls(then["calls"], now["calls"], _Schemas(*shapes), _Schemas(*shapes, told=True))
    for part in ("job files", "settings"):
        definitions = _Schemas(then[part]["$defs"], now[part]["$defs"])
        yield from definitions.losses(then[part], now[part], part)
    yield from _notice(then["notice"], now["notice"], "a notice")
    for problem, told in then["problems"].items():
        if now["problems"].get(problem) != told:
            yield f"the problem {problem} had {told} and has {now['problems'].get(problem)}"
    for name in then["python"]:
        try:
            importlib.import_module(name)
        except ImportError as error:
            yield f"the Python module {name} cannot be imported any more: {error}"
    for name, old in then.get("functions", {}).items():
        new = now["functions"].get(name)
        if new is None:
            yield f"the Python function {name} is gone"
        elif new[: len(old)] != old or any(it[2] == "required" for it in new[len(old) :]):
            yield f"the Python function {name} takes other parameters: {new}, before {old}"


def _commands(then: Json, now: Json) -> Iterator[str]:
    for command, old in then.items():
        new = now.get(command)
        if new is None:
            yield f"the command `{command}` is gone"
            continue
        for option, told in old["options"].items():
            yield from _argument(told, new["options"].get(option), f"`{command} {option}`")
        for name, told in new["options"].items():
            if told["required"] and name not in old["options"]:
                yield f"`{command}` does not work without `{name}` any more"
        for number, told in enumerate(new["arguments"]):
            if number >= len(old["arguments"]) and told["required"]:
                yield f"`{command}` wants one more argument"
        for number, told in enumerate(old["arguments"], 1):
            found = new["arguments"][number - 1 : number] or [None]
            yield from _argument(told, found[0], f"argument {number} of `{command}`")


def _argument(then: Json, now: Json | None, name: str) -> Iterator[str]:
    if now is None:
        yield f"{name} is gone"
        return
    is_wider = then["values"] == "1" and now["values"] in ("?", "*")
    if then["values"] != now["values"] and not is_wider:
        yield f"{name} took {then['values']} values and takes {now['values']}"
    gone = set(then["choices"]) - set(now["choices"])
    if now["choices"] and (gone or not then["choices"]):
        yield f"{name} does not take {', '.join(sorted(gone)) or 'any value'} any more"
    if now["required"] and not then["required"]:
        yield f"{name} must be given now"


def _calls(then: Json, now: Json, asked: "_Schemas", told: "_Schemas") -> Iterator[str]:
    for path, methods in then.items():
        for method, old in methods.items():
            call = f"{method.upper()} {path}"
            new = now.get(path, {}).get(method)
            if new is None:
                yield f"the call {call} is gone"
                continue
            given = {each["name"]: each for each in new["parameters"]}
            for each in old["parameters"]:
                name = f"{call}, parameter {each['name']}"
                found = given.pop(each["name"], None)
                if found is None:
                    yield f"{name} is gone"
                    continue
                if found["required"] and not each["required"]:
                    yield f"{name} must be given now"
                was, now_is = each["schema"], found["schema"]
                if "items" in now_is and "items" not in was:  # it became repeatable
                    now_is = now_is["items"]
                yield from asked.losses(was, now_is, name)
            wanted = [name for name, each in given.items() if each["required"]]
            yield from (f"{call} must have the parameter {name} now" for name in wanted)
            bodies = old.get("requestBody", {}), new.get("requestBody", {})
            yield from _content(*bodies, f"{call}, body", asked)
            for status, answer in old["responses"].items():
                if status in new["responses"]:
                    name = f"{call}, answer {status}"
                    yield from _content(answer, new["responses"][status], name, told)
                else:
                    yield f"{call} does not answer {status} any more"


def _content(then: Json, now: Json, name: str, schemas: "_Schemas") -> Iterator[str]:
    for media, content in then.get("content", {}).items():
        found = now.get("content", {}).get(media)
        if media == "*/*" and now.get("content"):
            continue  # it left open which; now it is told
        if found is None:
            yield f"{name}: {media} is gone"
        elif "schema" in content:
            yield from schemas.losses(content["schema"], found.get("schema", {}), name)


class _Schemas:
    """JSON schemas of two releases, with what they refer to. Names of shapes mean nothing.

    What is `told` to users may have more fields and other limits; what they give may not need them.
    """

    def __init__(self, then: Json, now: Json, *, told: bool = False) -> None:
        self._then = then
        self._now = now
        self._told = told
        self._seen: set[tuple[str, str]] = set()

    def losses(self, then: Json, now: Json, path: str) -> Iterator[str]:
        """Yield what the old schema has or takes and the new one does not."""
        pair = (then.get("$ref", ""), now.get("$ref", ""))
        if all(pair):
            if pair in self._seen:
                return
            self._seen.add(pair)
        then, now = _resolved(then, self._then), _resolved(now, self._now)
        if not self._told:
            yield from _default(then, now, path)
        kinds, others = _alternatives(then), _alternatives(now)
        if len(kinds) == len(others) == 1:
            yield from self._one(then, now, path)
            return
        for kind in kinds:
            found = [[*self._alone(kind, other, path)] for other in others]
            yield from min(found, key=len)

    def _alone(self, then: Json, now: Json, path: str) -> Iterator[str]:
        """Compare in a trial: what is seen there is not seen for good."""
        trial = _Schemas(self._then, self._now, told=self._told)
        trial._seen = set(self._seen)
        return trial.losses(then, now, path)

    def _one(self, then: Json, now: Json, path: str) -> Iterator[str]:
        if "enum" in then and "enum" in now:
            gone = [str(value) for value in then["enum"] if value not in now["enum"]]
            if gone:
                yield f"{path} cannot be {', '.join(gone)} any more"
            return
        if "enum" in now or then.get("type", "") != now.get("type", then.get("type", "")):
            yield f"{path} was {_kind(then)} and is {_kind(now)}"
            return
        if not self._told:
            yield from _bounds(then, now, path)
            for name in set(now.get("required", ())) - set(then.get("required", ())):
                yield f"{path}.{name} must be given now"
        yield from self._parts(then, now, path)

    def _parts(self, then: Json, now: Json, path: str) -> Iterator[str]:
        for name, field in then.get("properties", {}).items():
            if name in now.get("properties", {}):
                yield from self.losses(field, now["properties"][name], f"{path}.{name}")
            else:
                yield f"{path}.{name} is gone"
        for key in ("items", "additionalProperties"):
            if isinstance(then.get(key), dict) and isinstance(now.get(key), dict):
                yield from self.losses(then[key], now[key], f"{path}[]")
        if then.get("additionalProperties", True) and not now.get("additionalProperties", True):
            yield f"{path} has no fields of any name any more"


def _resolved(schema: Json, shapes: Json) -> Json:
    if "$ref" not in schema:
        return schema
    return {**shapes[schema["$ref"].rpartition("/")[2]], **schema}


def _alternatives(schema: Json) -> list[Json]:
    return schema.get("anyOf") or schema.get("oneOf") or [schema]


def _kind(schema: Json) -> str:
    if "enum" in schema:
        return f"one of {', '.join(map(str, schema['enum']))}"
    return str(schema.get("type", "anything"))


def _default(then: Json, now: Json, path: str) -> Iterator[str]:
    if "default" not in then or "properties" in then:
        return  # of an object each field has its own
    default = now.get("default", then["default"])
    if then["default"] != default and (
        then["default"] or default
    ):  # null and an empty list: nothing
        yield f"{path} is {now['default']!r} if it is not given; it was {then['default']!r}"


def _bounds(then: Json, now: Json, path: str) -> Iterator[str]:
    for keys, worse in ((_AT_MOST, float.__lt__), (_AT_LEAST, float.__gt__)):
        for key in keys:
            if key in now and (key not in then or worse(float(now[key]), float(then[key]))):
                yield f"{path}: {key} is {now[key]} and was {then.get(key, 'free')}"
    for key in ("pattern", "format"):
        is_any_bytes = (key, now.get(key)) == ("format", "binary")  # which includes all text
        if key in now and now[key] != then.get(key) and not is_any_bytes:
            yield f"{path}: {key} is {now[key]} and was {then.get(key, 'free')}"


def _notice(then: Any, now: Any, path: str) -> Iterator[str]:
    if isinstance(then, dict) and isinstance(now, dict):
        for name in then:
            if name in now:
                yield from _notice(then[name], now[name], f"{path}.{name}")
            else:
                yield f"{path}.{name} is gone"
    elif type(then) is not type(now):
        yield f"{path} was {type(then).__name__} and is {type(now).__name__}"
