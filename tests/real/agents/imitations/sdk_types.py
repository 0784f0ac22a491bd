"""Checks JSON against the TypedDicts of OpenAI's and Anthropic's SDKs. Unknown fields are errors."""

import types
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal, NotRequired, Required, Union, get_args, get_origin, get_type_hints

from .service import Refusal

SCALARS: dict[object, tuple[type, ...]] = {
    str: (str,),
    bool: (bool,),
    int: (int,),
    float: (int, float),
    type(None): (type(None),),
}
# A wrong value of one of these means that another member of the union was meant.
DISCRIMINATORS = ("type", "role")


@dataclass(frozen=True)
class Mismatch:
    path: tuple[str, ...]
    problem: str

    def relevance(self) -> float:
        return len(self.path) - (0.5 if self.path and self.path[-1] in DISCRIMINATORS else 0)


@dataclass
class SdkTypes:
    """`amendments` adds or replaces fields, by class name, where a service accepts more than its SDK declares."""

    amendments: Mapping[str, Mapping[str, object]] = field(default_factory=dict)
    _fields: dict[type, dict[str, object]] = field(default_factory=dict)

    def check(self, value: object, annotation: object) -> None:
        if mismatch := self._mismatch(value, annotation, ()):
            place = ".".join(mismatch.path)
            raise Refusal(f"{place}: {mismatch.problem}", param=place)

    def _mismatch(self, value: object, annotation: object, path: tuple[str, ...]) -> Mismatch | None:
        origin, arguments = get_origin(annotation), get_args(annotation)
        if annotation is object:
            return None
        if origin in (Required, NotRequired, Annotated):
            return self._mismatch(value, arguments[0], path)
        if origin in (Union, types.UnionType):
            found = []
            for member in arguments:
                if (mismatch := self._mismatch(value, member, path)) is None:
                    return None
                found.append(mismatch)
            return max(found, key=Mismatch.relevance)
        if origin is Literal:
            return None if value in arguments else Mismatch(path, f"Input should be one of {arguments}")
        if isinstance(value, dict) and origin is dict:
            return self._first([(name, member, arguments[1]) for name, member in value.items()], path)
        if isinstance(value, list) and len(arguments) == 1:
            return self._first([(str(index), item, arguments[0]) for index, item in enumerate(value)], path)
        if isinstance(value, dict) and isinstance(annotation, type) and hasattr(annotation, "__required_keys__"):
            return self._object_mismatch(value, annotation, path)
        if origin is None and type(value) in SCALARS.get(annotation, ()):
            return None
        return Mismatch(path, f"Input of type {type(value).__name__} is not permitted")

    def _object_mismatch(self, value: dict[str, object], shape: type, path: tuple[str, ...]) -> Mismatch | None:
        if shape not in self._fields:
            declared = get_type_hints(shape, include_extras=True)
            self._fields[shape] = {**declared, **self.amendments.get(shape.__name__, {})}
        fields = self._fields[shape]
        for name in sorted(value, key=lambda name: name not in DISCRIMINATORS):
            if name not in fields:
                return Mismatch((*path, name), "Extra inputs are not permitted")
            if mismatch := self._mismatch(value[name], fields[name], (*path, name)):
                return mismatch
        missing = (name for name, kind in fields.items() if is_required(kind) and name not in value)
        return next((Mismatch((*path, name), "Field required") for name in missing), None)

    def _first(self, members: list[tuple[str, object, object]], path: tuple[str, ...]) -> Mismatch | None:
        found = (self._mismatch(value, annotation, (*path, name)) for name, value, annotation in members)
        return next(filter(None, found), None)


def is_required(annotation: object) -> bool:
    origin: object = get_origin(annotation)
    return is_required(get_args(annotation)[0]) if origin is Annotated else origin is Required
