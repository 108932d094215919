"""How results and most arguments travel: as JSON, with a tag such as {"$set": [1]} for what JSON lacks.

Results come from a stranger's machine, so decoding them must never run code. That rules out pickle.
"""

import argparse
import base64
import builtins
import collections
import contextlib
import datetime
import decimal
import enum
import fractions
import json
import math
import pathlib
import re
import sys
import types
import uuid
import zoneinfo
from collections.abc import Callable, ItemsView, KeysView, ValuesView
from operator import index
from typing import Any

from . import _arrays
from ._classes import has_only_attributes, is_named_tuple, is_own, key_of, warn_if_replaced
from ._errors import printable
from ._output import warn

FACTORIES = {kind.__name__: kind for kind in (int, float, str, list, set, dict, collections.Counter)}
OS_ERROR_FIELDS = ("errno", "strerror", "filename")
BUILT_IN_EXCEPTIONS: dict[str, Any] = {
    key_of(kind): kind for kind in vars(builtins).values() if isinstance(kind, type) and issubclass(kind, Exception)
}


def datetime_of(text: str, zone: str | None) -> datetime.datetime:
    moment = datetime.datetime.fromisoformat(text)
    try:
        return moment.astimezone(zoneinfo.ZoneInfo(zone)) if zone else moment
    except zoneinfo.ZoneInfoNotFoundError:  # many images have no time zones; the offset stays
        return moment


def pairs(value: Any) -> list[list[Any]]:
    return [[key, item] for key, item in value.items()]


def dict_of(items: Any) -> dict[Any, Any]:
    return {key: item for key, item in items}  # dict() would expand a host's endless range


def fields_of(fields: dict[str, Any]) -> dict[str, Any]:
    if not isinstance(fields, dict) or not all(name.isprintable() for name in fields):  # repr() doesn't escape them
        raise ValueError("the names of fields must be printable")
    return fields


# For each type of the standard library: what splits a value into parts, and what builds it from them.
STANDARD: dict[type, tuple[Callable[[Any], list[Any]], Callable[..., Any]]] = {
    tuple: (list, lambda *items: items),
    set: (list, lambda *items: set(items)),
    frozenset: (list, lambda *items: frozenset(items)),
    complex: (lambda v: [v.real, v.imag], complex),
    range: (lambda v: [v.start, v.stop, v.step], range),
    slice: (lambda v: [v.start, v.stop, v.step], slice),
    types.SimpleNamespace: (lambda v: [vars(v)], lambda fields: types.SimpleNamespace(**fields_of(fields))),
    argparse.Namespace: (lambda v: [vars(v)], lambda fields: argparse.Namespace(**fields)),
    collections.deque: (lambda v: [v.maxlen, *v], lambda most, *items: collections.deque(items, most)),
    collections.Counter: (pairs, lambda *items: collections.Counter(dict_of(items))),
    collections.OrderedDict: (pairs, lambda *items: collections.OrderedDict(dict_of(items))),
    collections.defaultdict: (
        lambda v: [getattr(v.default_factory, "__name__", None), *pairs(v)],
        lambda factory, *items: collections.defaultdict(FACTORIES.get(factory), dict_of(items)),
    ),
    datetime.datetime: (lambda v: [v.isoformat(), getattr(v.tzinfo, "key", None)], datetime_of),
    datetime.date: (lambda v: [v.isoformat()], datetime.date.fromisoformat),
    datetime.time: (lambda v: [v.isoformat()], datetime.time.fromisoformat),
    datetime.timedelta: (lambda v: [v.days, v.seconds, v.microseconds], datetime.timedelta),
    datetime.timezone: (lambda v: [v.utcoffset(None)], datetime.timezone),
    decimal.Decimal: (lambda v: [str(v)], decimal.Decimal),
    fractions.Fraction: (lambda v: [v.numerator, v.denominator], lambda a, b: fractions.Fraction(index(a), index(b))),
    pathlib.Path: (lambda v: [v.as_posix()], pathlib.Path),
    pathlib.PurePosixPath: (lambda v: [str(v)], pathlib.PurePosixPath),
    re.Pattern: (lambda v: [v.pattern, v.flags], lambda text, flags: re.compile(text, flags & ~re.DEBUG)),
    uuid.UUID: (lambda v: [str(v)], uuid.UUID),
}
BUILDERS = {f"${kind.__name__}": build for kind, (_, build) in STANDARD.items()} | _arrays.BUILDERS


class Encoder:
    """Turns values into JSON values. With floats_as_text, `joule map --tolerance` can compare the numbers of arrays."""

    def __init__(self, floats_as_text: bool = False, is_exact: bool = False):
        """With is_exact, it raises TypeError for whatever would arrive changed."""
        self._floats_as_text = floats_as_text
        self.seen: dict[int, Any] | None = {} if is_exact else None
        """The mutable objects, by their ids."""
        self.definitions: dict[str, Any] = {}
        """The classes that the values name."""
        self.changed: set[str] = set()
        """The types that arrive as others."""

    def encode(self, value: Any, keep_tuples: bool = False) -> Any:
        """Release 0.6 promises that tuples become lists, wherever it accepts them."""
        kind = pathlib.Path if isinstance(value, pathlib.Path) else type(value)
        if value is None or kind in (str, int, bool) or (kind is float and math.isfinite(value)):
            return value
        if self.seen is not None and (kind in (list, dict) or not is_immutable(value)):
            if id(value) in self.seen or kind in (bytearray, Row):
                raise TypeError("it needs a pickle")
            self.seen[id(value)] = value
        if kind is tuple and not keep_tuples:
            self.changed.add("tuple")
        if kind is list or (kind is tuple and not keep_tuples):
            return [self.encode(item, keep_tuples) for item in value]
        if kind is dict and all(type(key) is str and not key.startswith("$") for key in value):
            return {key: self.encode(item, keep_tuples) for key, item in value.items()}
        if kind is dict:
            return {"$dict": [[self.encode(key, True), self.encode(item, keep_tuples)] for key, item in value.items()]}
        if kind is float:
            return {"$float": str(value)}
        if isinstance(value, bytes | bytearray | memoryview):
            return {"$bytes": base64.b64encode(value).decode()}
        if kind is collections.defaultdict and value.default_factory not in (None, *FACTORIES.values()):
            self._note_change(kind)
        if tagged := self._split(kind, value):
            parts = self.encode(tagged[1], True)
            if kind in (set, frozenset):  # their order differs between processes, and a map must resume
                parts.sort(key=json.dumps)
            return {tagged[0]: parts}
        self._note_change(kind)
        return self.encode(plain(value), keep_tuples)

    def _note_change(self, kind: type) -> None:
        if self.seen is not None:
            raise TypeError("it needs a pickle")
        if kind.__module__ != "numpy":  # its numbers work like Python's
            self.changed.add(kind.__name__)

    def _split(self, kind: type, value: Any) -> tuple[str, Any] | None:
        if kind in STANDARD:
            return f"${kind.__name__}", STANDARD[kind][0](value)
        if isinstance(value, enum.Enum):
            return "$enum", [self._key(kind), value.value]
        if kind is Row and len(value) == len(value._fields):
            return "$row", ["Row", value._fields, *value]
        if kind.__module__ == "torch.return_types":
            return "$row", [kind.__name__, value.__match_args__, *value]
        if is_named_tuple(kind) and not is_known_by_name(kind):  # such as the rows of itertuples()
            self._note_change(kind)
            return "$row", [kind.__name__, value._fields, *value]
        if is_named_tuple(kind):
            return "$record", [self._key(kind), *value]
        if isinstance(value, Exception) and self.seen is None:
            return "$exception", [[key_of(base) for base in kind.__mro__], data_of(value)]
        if has_only_attributes(kind):
            return "$object", [self._key(kind), attributes_of(value)]
        return _arrays.split(value, self._floats_as_text)

    def _key(self, kind: type) -> str:
        warn_if_replaced(kind)
        self.definitions[key_of(kind)] = kind
        return key_of(kind)


def is_immutable(value: Any) -> bool:
    is_standard = type(value) in STANDARD and bool(value.__hash__)
    return is_standard or isinstance(value, bytes | float | tuple | enum.Enum | pathlib.Path)


def is_known_by_name(kind: type) -> bool:
    is_global = getattr(sys.modules.get(kind.__module__), kind.__name__, None) is kind
    return is_own(kind.__module__) and (is_global or "." in kind.__qualname__)


def attributes_of(value: Any) -> dict[str, Any]:
    slots = [n for c in type(value).__mro__ for n, m in vars(c).items() if isinstance(m, types.MemberDescriptorType)]
    found = {name: getattr(value, name) for name in slots if hasattr(value, name)} | getattr(value, "__dict__", {})
    return {name: item for name, item in found.items() if name != "__orig_class__"}


def plain(value: Any) -> Any:
    """Return the value of a subclass, or a NumPy number, as the built-in type."""
    for base in (float, int, str, list, tuple, dict):
        if isinstance(value, base):
            return str.__str__(value) if base is str else base(value)  # type: ignore[arg-type]
    if type(value).__module__ == "numpy" and getattr(value, "shape", None) == () and value.dtype.kind in "biuf":
        return float(value) if value.dtype.kind == "f" else value.item()
    if isinstance(value, KeysView | ValuesView | ItemsView):
        return list(value)
    advice = "send its state_dict()" if hasattr(value, "state_dict") else "convert it to plain data or bytes"
    raise TypeError(f"a value of type {type(value).__name__} can't be sent: {advice} (got {value!r:.60})")


def encode(value: Any, floats_as_text: bool = False) -> Any:
    return Encoder(floats_as_text).encode(value)


def decode(value: Any, find: Callable[[str], Any] = lambda _: None) -> Any:
    """`find` returns the class that a key stands for, or None if it must not be built."""
    if isinstance(value, list):
        return [decode(item, find) for item in value]
    if not isinstance(value, dict):
        return value
    tag = next(iter(value), "")
    if not tag.startswith("$"):
        return {key: decode(item, find) for key, item in value.items()}
    match tag, decode(value[tag], find):
        case "$float", text:
            return float(text)
        case "$bytes", text:
            return base64.b64decode(text, validate=True)
        case "$dict", list(items):
            return dict_of(items)
        case "$generator", list(items):
            return iter(items)
        case "$array", dict(array):
            return _arrays.array_of(**array)
        case "$row", list([_, fields, *items]):
            return Row(fields, items)
        case "$enum" | "$record" | "$object", list([str(key), *parts]):
            return build(tag, key, find(key), parts)
        case "$exception", list([list(keys), dict(data)]):
            return exception_of([find(key) or BUILT_IN_EXCEPTIONS.get(key) for key in keys], data)
        case _, list(parts) if tag in BUILDERS:
            return BUILDERS[tag](*parts)
    raise ValueError(f"a result can't contain {value!r:.60}")


class Row(list[Any]):
    """A result's named tuple whose class isn't the user's. It is a list, as in release 0.6, and has the fields."""

    def __init__(self, fields: tuple[str, ...], items: list[Any]):
        super().__init__(items)
        self._fields = tuple(fields)
        vars(self).update((name, item) for name, item in zip(fields, items, strict=True) if not name.startswith("_"))


def build(tag: str, key: str, kind: Any, parts: list[Any]) -> Any:
    """Build an instance without its constructor. The data of an unexpected class is kept, since it is paid for."""
    if kind is None:
        warn(f"a result's {key:.80} arrives as plain data: import that class, and name it as the return type")
        if tag == "$object":
            return types.SimpleNamespace(**fields_of(parts[0]))
        return parts if tag == "$record" else parts[0]
    if tag == "$enum" and issubclass(kind, enum.Enum):
        return kind(parts[0])
    if tag == "$record" and is_named_tuple(kind):
        return kind._make(parts)
    if tag != "$object" or not has_only_attributes(kind) or issubclass(kind, enum.Enum):
        raise ValueError(f"{key} can't be built from {tag}")
    return fill(object.__new__(kind), fields_of(parts[0]))


def data_of(error: BaseException) -> dict[str, Any]:
    fields = {name: getattr(error, name) for name in OS_ERROR_FIELDS} if isinstance(error, OSError) else {}
    return {"args": error.args} | {name: value for name, value in fields.items() if value is not None} | vars(error)


def exception_of(kinds: list[Any], data: dict[str, Any]) -> Any:
    """Build an exception that a function has returned, with the nearest of its classes that is allowed."""
    need_constructor = (UnicodeDecodeError, UnicodeEncodeError, UnicodeTranslateError, SyntaxError)
    # Python prints these texts as they are if the caller raises the exception, so they could command the terminal.
    data = {name: printable(value) if isinstance(value, str) else value for name, value in data.items()}
    if isinstance(data.get("args"), tuple):
        data["args"] = tuple(printable(item) if isinstance(item, str) else item for item in data["args"])
    for kind in kinds:
        with contextlib.suppress(TypeError):
            if not issubclass(kind, need_constructor):
                return fill_exception(new_exception(kind), data)
        warn("an exception in a result arrives as one of its base classes")
    raise ValueError("an exception has no class that is allowed")


def new_exception(kind: Any) -> Any:
    """The class's own code must not run: a constructor or a finalizer would act on a host's values."""
    if hasattr(kind, "__del__"):
        raise TypeError(f"{kind.__name__} has a finalizer")
    return (OSError if issubclass(kind, OSError) else Exception).__new__(kind)


def fill_exception(error: Any, data: dict[str, Any]) -> Any:
    """Set only the public attributes that an exception lacks, so that a host can't replace a RemoteError's own."""
    for name, value in data.items():
        if name == "args" and isinstance(value, tuple):
            error.args = value
        elif name in OS_ERROR_FIELDS and isinstance(error, OSError):
            setattr(error, name, value)
        elif name[0] != "_" and not hasattr(error, name):
            vars(error)[name] = value
    return error


def fill(instance: Any, fields: dict[str, Any]) -> Any:
    for name, item in fields.items():
        slot = getattr(type(instance), name, None)
        if isinstance(slot, types.MemberDescriptorType):
            slot.__set__(instance, item)
        else:  # setattr would run properties
            vars(instance)[name] = item
    return instance
