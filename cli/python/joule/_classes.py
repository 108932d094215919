"""Which code is the user's own, and which classes a function's results may have."""

import contextlib
import dataclasses
import enum
import functools
import inspect
import operator
import os
import re
import sys
import sysconfig
import types
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from ._output import warn

# From Python 3.14 on, an annotation may name what isn't defined. 3 is annotationlib.Format.FORWARDREF.
LAZY: dict[str, Any] = {"annotation_format": 3} if sys.version_info >= (3, 14) else {}


@functools.cache
def is_installed(location: str) -> bool:
    path = Path(location).resolve()
    in_stdlib = path.is_relative_to(Path(sysconfig.get_path("stdlib")).resolve())
    return in_stdlib or "site-packages" in path.parts or "dist-packages" in path.parts


def is_own(module: object) -> bool:
    """Report whether a name is that of a loaded script, notebook or module of the user."""
    if not isinstance(module, str) or module.partition(".")[0] == "joule":
        return False
    file = getattr(sys.modules.get(module), "__dict__", {}).get("__file__")
    return module == "__main__" or (isinstance(file, str) and not is_installed(file))


def own_modules() -> list[types.ModuleType]:
    return [module for name, module in list(sys.modules.items()) if is_own(name)]


def is_importable(definition: Any) -> bool:
    module = sys.modules.get(definition.__module__)
    return module is not None and module.__name__ != "__main__" and "<" not in definition.__qualname__


def is_definition(value: object) -> bool:
    return inspect.isfunction(value) or (inspect.isclass(value) and not isinstance(value, types.GenericAlias))


def is_ours(value: object) -> bool:
    """Report whether a value is one of this library's decorators, or what they return."""
    owner = value if inspect.isfunction(value) else type(value)
    return owner.__module__ == "joule._function"


def unwrap(value: Any) -> Any:
    """Return the function or class below a value's decorators."""
    return inspect.unwrap(value, stop=inspect.isclass) if callable(value) else value


def key_of(definition: Any) -> str:
    """Name a class or function in the same way here and on a worker."""
    if is_importable(definition):
        return f"{definition.__module__}:{definition.__qualname__}"
    return "__main__:" + str(definition.__qualname__).rpartition("<locals>.")[2]


def warn_if_replaced(kind: type) -> None:
    """A notebook's object may be of an earlier version of its class."""
    if kind.__module__ == "__main__" and unwrap(getattr(sys.modules["__main__"], kind.__qualname__, kind)) is not kind:
        warn(f"{kind.__name__} was defined again, and workers have only one version: create its objects anew")


def public_module_of(value: object) -> str | None:
    """Return the outermost module that has a value under its name. Inner ones change between versions."""
    if is_own(type(value).__module__):  # its __getattr__ could do anything
        return None
    name = getattr(value, "__name__", None)
    home = getattr(value, "__module__", None) or type(getattr(value, "__self__", value)).__module__
    if not isinstance(name, str) or home == "__main__":
        return None
    parts = home.split(".")
    for module in [parts[0].lstrip("_"), *(".".join(parts[: i + 1]) for i in range(len(parts)))]:
        if getattr(sys.modules.get(module), name, None) is value:
            return "os.path" if module == os.path.__name__ else module
    return None


def is_model(kind: type) -> bool:
    return hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_construct")


def is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def is_record(kind: type) -> bool:
    """Report whether a class declares that its instances are just data."""
    return dataclasses.is_dataclass(kind) or is_model(kind) or is_named_tuple(kind) or issubclass(kind, enum.Enum)


def has_only_attributes(kind: type) -> bool:
    """Report whether an instance can be copied attribute by attribute. A finalizer would act on a host's values."""
    if hasattr(kind, "__del__") or kind is object or issubclass(kind, list | dict | set | BaseException):
        return False
    bases = [base.__module__ for base in kind.__mro__[:-1] if base.__module__ not in ("typing", "abc")]
    return is_record(kind) or (bool(bases) and all(map(is_own, bases)))


def namespace_of(definition: Any) -> dict[str, Any]:
    if inspect.isclass(definition):
        namespace = dict(vars(sys.modules[definition.__module__]))
        for member in vars(definition).values():
            if inspect.isfunction(member) and member.__module__ == definition.__module__:
                namespace.update(closure_of(unwrap(member)))
        return namespace
    return {**definition.__globals__, **closure_of(definition)}


def closure_of(function: Any) -> dict[str, Any]:
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return {name: cell.cell_contents for name, cell in cells if cell != types.CellType()}


def result_classes(roots: Iterable[object]) -> dict[str, type]:
    """Return the records and exceptions that some functions name, and the classes of their return annotations."""
    modules = list(map(vars, own_modules()))
    reached: dict[int, Any] = {}
    returned: set[str] = set()
    waiting = list(roots)
    while waiting:
        definition = unwrap(waiting.pop())
        if not is_definition(definition) and is_own(type(definition).__module__):
            definition = type(definition)
        if not is_definition(definition) or id(definition) in reached:
            continue
        reached[id(definition)] = definition
        if not is_own(definition.__module__):
            continue
        annotations = annotations_of(definition)
        words = set(re.findall(r"\w+", str(list(annotations.values()))))
        if inspect.isclass(definition):
            returned |= words
            waiting += [*definition.__bases__, *vars(definition).values()]
            waiting += [kind for kind in type.__subclasses__(definition) if "[" in kind.__name__]  # as for Page[int]
            waiting += [member.__func__ for member in vars(definition).values() if isinstance(member, classmethod)]
        else:
            returned.update(re.findall(r"\w+", str(annotations.get("return"))))
            words.update(names_in(definition.__code__))
        for namespace in [namespace_of(definition), *modules]:
            waiting += [namespace[word] for word in words & namespace.keys()]
    classes = filter(inspect.isclass, reached.values())
    return {key_of(c): c for c in classes if is_record(c) or issubclass(c, Exception) or c.__name__ in returned}


def loaded_classes(keys: Iterable[str]) -> dict[str, type]:
    """Find classes by key_of, without importing anything. Another program's script may be a module here."""
    own = own_modules()
    found: dict[str, type] = {}
    for key in keys:
        home, _, name = key.partition(":")
        for module in [sys.modules.get(home), *own]:
            with contextlib.suppress(AttributeError):
                kind = operator.attrgetter(name)(module)
                if inspect.isclass(kind) and (kind.__module__ == home or is_own(kind.__module__)):
                    found.setdefault(key, kind)
    return found


def annotations_of(definition: Any) -> dict[str, object]:
    options: dict[str, Any] = {"format": LAZY["annotation_format"]} if LAZY else {}
    return inspect.get_annotations(definition, **options)


def signature_of(function: Any, follows_wrappers: bool = True) -> inspect.Signature:
    """A wrapper may supply some of the arguments, so its own signature says what a caller must give."""
    return inspect.signature(function, follow_wrapped=follows_wrappers or not hasattr(function, "__code__"), **LAZY)


def codes_within(code: types.CodeType) -> list[types.CodeType]:
    return [code, *(one for inner in code.co_consts if inspect.iscode(inner) for one in codes_within(inner))]


def names_in(code: types.CodeType) -> set[str]:
    return {name for one in codes_within(code) for name in one.co_names + one.co_freevars}
