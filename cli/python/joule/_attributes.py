"""Finds the attributes of the user's modules, classes and functions that a worker's code can read."""

import dis
import enum
import functools
import inspect
import itertools
import linecache
import sys
import types
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from ._classes import codes_within, is_definition, is_ours, is_own, names_in, namespace_of, unwrap
from ._pickles import name_of


class Attributes:
    """Code that says `config.RATE` reads that one global. If it passes `config` on, it may read all the public ones."""

    def __init__(self, assigned: Collection[str]):
        """`assigned` has the names of the attributes that the script sets."""
        self._assigned = assigned
        self._words: set[str] = set()
        self._definitions: list[Any] = []  # those that can have attributes
        self._waiting: list[Any] = []
        self._added: list[tuple[Any, str]] = []
        self._followed: dict[int, Any] = {}
        self.seen: dict[tuple[int, str], Any] = {}
        """The owner of each attribute that the code may read, also if it is missing now."""
        self.functions: list[types.FunctionType] = []
        """The user's functions that the code may call."""

    def follow(self, definition: Any) -> None:
        if id(definition) not in self._followed:
            self._followed[id(definition)] = definition
            self._waiting.append(definition)

    def add(self, module: types.ModuleType, name: str) -> None:
        self._added += self._visit(module, [name])

    def has_more(self) -> bool:
        return bool(self._waiting or self._added)

    def __iter__(self) -> Iterator[tuple[Any, str]]:
        """Yield each attribute that has data. The caller may follow more definitions meanwhile."""
        while self._added:
            yield self._added.pop()
        while self._waiting:
            while self._waiting:
                yield from self._read(self._waiting.pop())
            for owner in self._definitions:
                names = [name for name in vars(owner) if name in self._words or not name.startswith("_")]
                names += [name for name, value in vars(owner).items() if inspect.isfunction(value)]
                yield from self._visit(owner, names)

    def _visit(self, owner: Any, names: Iterable[str]) -> Iterator[tuple[Any, str]]:
        for name in names:
            value = vars(owner).get(name)
            is_special = name.startswith("__") and not (inspect.isclass(owner) and inspect.isfunction(value))
            if is_special or (id(owner), name) in self.seen:
                continue
            self.seen[id(owner), name] = owner
            if name not in vars(owner):
                continue
            if name in self._assigned or not is_made_by_code(owner, name, value):
                yield owner, name
            elif not (inspect.ismodule(value) and inspect.ismodule(owner)):
                self.follow(value)

    def _read(self, definition: Any) -> Iterator[tuple[Any, str]]:
        if is_own_module(definition):
            yield from self._visit(definition, [name for name in vars(definition) if not name.startswith("_")])
        elif inspect.isclass(definition) and is_own(definition.__module__):
            self._definitions += [] if issubclass(definition, enum.Enum) else [definition]
            for member in [*definition.__bases__, type(definition), *filter(is_code, vars(definition).values())]:
                self.follow(member)
        elif not inspect.isclass(definition) and not inspect.ismodule(definition):
            yield from self._read_function(definition)

    def _read_function(self, function: Any) -> Iterator[tuple[Any, str]]:
        for name in ("__wrapped__", "__func__", "fget", "fset", "func"):  # of decorators, methods and properties
            if inspect.getattr_static(function, name, None) is not None:
                self.follow(getattr(function, name))
        is_plain = inspect.isfunction(function) and is_own(function.__globals__.get("__name__"))
        if is_plain:
            self.functions.append(function)
            yield from self._read_code(function.__code__, namespace_of(function))
        if not name_of(function) or not is_own(getattr(function, "__module__", None)):
            return
        if is_plain or is_own(type(function).__module__):
            self._definitions.append(function)
        if isinstance(getattr(function, "registry", None), types.MappingProxyType):  # of functools.singledispatch
            yield function, "registry"
        original = unwrap(function)
        if inspect.isfunction(original) and linecache.getlines(original.__code__.co_filename):  # no class has made it
            yield from ((function, name) for name in ("__defaults__", "__kwdefaults__") if getattr(original, name))

    def _read_code(self, code: types.CodeType, namespace: dict[str, Any]) -> Iterator[tuple[Any, str]]:
        words, home = sorted(names_in(code)), sys.modules.get(namespace["__name__"])
        self._words.update(words)
        modules: list[Any] = []
        for step, following in itertools.pairwise(steps_of(code)):
            if step.opname == "IMPORT_NAME" or ("import_module" in words and isinstance(step.argval, str)):
                relative = f"{namespace.get('__package__')}.{step.argval}".rstrip(".")
                imported = list(map(sys.modules.get, [step.argval, step.argval.partition(".")[0], relative]))
                modules += imported
                if "vars" in words or "getattr" in words:  # the code may read any of the module's globals
                    for module in filter(is_own_module, imported):
                        self.follow(module)
            if step.opname not in ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF"):
                continue
            value = home if step.argval == "globals" else namespace.get(step.argval)
            if is_own_module(home) and step.opname != "LOAD_DEREF":
                yield from self._visit(home, [step.argval])
            if is_own_module(value) and following.opname not in ("LOAD_ATTR", "LOAD_METHOD", "STORE_ATTR"):
                self.follow(value)
            modules.append(value)
        for module in filter(is_own_module, modules):  # the list grows by the submodules
            yield from self._visit(module, words)
            modules += [one for one in map(vars(module).get, words) if is_own_module(one) and one not in modules]


def is_own_module(value: Any) -> bool:
    return inspect.ismodule(value) and value.__name__ != "__main__" and is_own(value.__name__)


def is_code(value: Any) -> bool:
    return is_definition(unwrap(value)) or (hasattr(type(value), "__get__") and not callable(value))


def is_made_by_code(owner: Any, name: str, value: Any) -> bool:
    """Report whether an attribute is what an import or a definition of that name has left there."""
    if inspect.ismodule(value) or type(value) is object or type(value).__module__ in ("typing", "__future__"):
        return True
    original = unwrap(value)
    if not is_definition(original):
        return is_code(value) or is_ours(value)
    if not is_own(original.__module__):
        return name == original.__name__ or name.startswith("__")
    if inspect.isclass(owner):
        return f"{owner.__name__}." in original.__qualname__
    return (original.__module__, original.__name__) == (getattr(owner, "__name__", ""), name)


@functools.lru_cache(maxsize=4096)
def steps_of(code: types.CodeType) -> list[dis.Instruction]:
    return [step for one in codes_within(code) for step in dis.get_instructions(one) if step.opname != "EXTENDED_ARG"]
