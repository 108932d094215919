"""Finds the attributes of the user's modules, classes and functions that a worker's code can read."""

import dis
import enum
import functools
import inspect
import linecache
import sys
import types
from collections.abc import Iterator
from typing import Any

from ._classes import is_definition, is_ours, is_own, names_in, namespace_of, unwrap
from ._pickles import name_of

READS_ANY_NAME = {"getattr", "vars", "globals", "dir", "__dict__"}


class Attributes:
    """A module's global counts if any of the code names it. So do the private attributes of classes and functions."""

    def __init__(self) -> None:
        self._words: set[str] = set()
        self._owners: dict[int, Any] = {}
        self._whole: set[int] = set()  # the owners whose public attributes all count
        self._seen: set[tuple[int, str]] = set()
        self._waiting: list[Any] = []
        self._followed: dict[int, Any] = {}

    def follow(self, definition: Any) -> None:
        if id(definition) not in self._followed:
            self._followed[id(definition)] = definition
            self._waiting.append(definition)

    def has_more(self) -> bool:
        return bool(self._waiting)

    def __iter__(self) -> Iterator[tuple[Any, str]]:
        """Yield each attribute that has data. The caller may follow more definitions meanwhile."""
        while self._waiting:
            while self._waiting:
                yield from self._read(self._waiting.pop())
            for owner in list(self._owners.values()):
                yield from self._new_attributes(owner)

    def _new_attributes(self, owner: Any) -> Iterator[tuple[Any, str]]:
        for name, value in list(vars(owner).items()):
            if name.startswith("__"):  # Python calls such methods without naming them
                counts = inspect.isclass(owner) and inspect.isfunction(value)
            else:
                counts = name in self._words or (id(owner) in self._whole and not name.startswith("_"))
            if not counts or (id(owner), name) in self._seen:
                continue
            self._seen.add((id(owner), name))
            if is_made_by_code(owner, name, value):
                self.follow(value)
            else:
                yield owner, name

    def _read(self, definition: Any) -> Iterator[tuple[Any, str]]:
        if inspect.ismodule(definition):
            self._add_owner(definition, is_whole=False)
        elif inspect.isclass(definition):
            self._read_class(definition)
        else:
            yield from self._read_function(definition)

    def _read_class(self, kind: type) -> None:
        if not is_own(kind.__module__):
            return
        if not issubclass(kind, enum.Enum):
            self._add_owner(kind, is_whole=True)
        for member in [*kind.__bases__, type(kind), *filter(is_code, vars(kind).values())]:
            self.follow(member)

    def _read_function(self, function: Any) -> Iterator[tuple[Any, str]]:
        for name in ("__wrapped__", "__func__", "fget", "fset", "func"):  # of decorators, methods and properties
            if inspect.getattr_static(function, name, None) is not None:
                self.follow(getattr(function, name))
        is_plain = inspect.isfunction(function) and is_own(function.__globals__.get("__name__"))
        if is_plain:
            self._read_code(function.__code__, namespace_of(function))
        if not name_of(function) or not is_own(getattr(function, "__module__", None)):
            return
        if is_plain or is_own(type(function).__module__):
            self._add_owner(function, is_whole=True)
        if isinstance(getattr(function, "registry", None), types.MappingProxyType):  # of functools.singledispatch
            yield function, "registry"
        original = unwrap(function)
        if inspect.isfunction(original) and linecache.getlines(original.__code__.co_filename):  # no class has made it
            yield from ((function, name) for name in ("__defaults__", "__kwdefaults__") if getattr(original, name))

    def _read_code(self, code: types.CodeType, namespace: dict[str, Any]) -> None:
        words = set(names_in(code))
        self._words |= words
        names = [namespace["__name__"]]
        for name in imports_in(code):
            names += [name, name.partition(".")[0], f"{namespace.get('__package__')}.{name}".rstrip(".")]
        for module in [*map(sys.modules.get, names), *map(namespace.get, sorted(words))]:
            if inspect.ismodule(module):
                is_named = module.__name__ != namespace["__name__"] or "globals" in words
                self._add_owner(module, is_whole=is_named and bool(words & READS_ANY_NAME))

    def _add_owner(self, owner: Any, is_whole: bool) -> None:
        if inspect.ismodule(owner) and (owner.__name__ == "__main__" or not is_own(owner.__name__)):
            return
        self._owners[id(owner)] = owner
        if is_whole:
            self._whole.add(id(owner))


def is_code(value: Any) -> bool:
    return is_definition(unwrap(value)) or hasattr(type(value), "__get__")


def is_made_by_code(owner: Any, name: str, value: Any) -> bool:
    """Report whether an attribute is what an import or a definition of that name has left there."""
    if inspect.ismodule(value) or type(value) is object or type(value).__module__ in ("typing", "__future__"):
        return True
    original = unwrap(value)
    if not is_definition(original):
        return is_code(value) or (is_ours(value) and not inspect.isclass(value))
    if not is_own(original.__module__):
        return name == original.__name__ or name.startswith("__")
    if inspect.isclass(owner):
        return f"{owner.__name__}." in original.__qualname__
    is_wrapped_by_script = getattr(value, "__globals__", {}).get("__name__") == "__main__"
    return (original.__module__, original.__name__) == (
        getattr(owner, "__name__", ""),
        name,
    ) and not is_wrapped_by_script


@functools.lru_cache(maxsize=1 << 16)
def imports_in(code: types.CodeType) -> list[str]:
    names = [step.argval for step in dis.get_instructions(code) if step.opname == "IMPORT_NAME"]
    return names + [name for inner in code.co_consts if inspect.iscode(inner) for name in imports_in(inner)]
