"""Gives a worker its caller's values. It unpickles them, so it must read only what the customer has provably sent."""

import ast
import base64
import collections
import contextlib
import functools
import importlib
import inspect
import io
import json
import linecache
import operator
import pickle
import sys
import types
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from ._arrays import array_of
from ._classes import has_only_attributes, is_record, unwrap
from ._output import warn
from ._protocol import PICKLED, STATE_DIR
from ._values import BUILDERS, decode

HEADER = "from __future__ import annotations\n"  # annotations then need no imports
PYTHON = "{}.{}".format(*sys.version_info)


class Script:
    """It has the generated module's globals, also in a process that multiprocessing starts."""


script = Script()


def find(key: str) -> Any:
    module, _, name = key.partition(":")
    owner = script if module == "__main__" else importlib.import_module(module)
    return operator.attrgetter(name)(owner) if name else owner


def version_of(package: str) -> str:
    try:
        return PYTHON if package == "Python" else str(getattr(importlib.import_module(package), "__version__", ""))
    except ImportError:
        return "missing"


class Unpickler(pickle.Unpickler):
    def persistent_load(self, parts: list[Any]) -> Any:
        """Build a set. Each of its uses has the same list, so the set stays one object."""
        if len(parts) == 2:
            parts.append(parts[0](parts[1]))
        return parts[2]


def unpickle(file: io.BufferedIOBase, subject: str, needs_same_versions: bool = False) -> Any:
    python, versions = pickle.load(file)
    differences = {
        package: f"{package} is {version} on your machine and {version_of(package)} on the worker"
        for package, version in ({"Python": python} | versions).items()
        if version != version_of(package)
    }
    text, packages = "; ".join(differences.values()), differences.keys() & versions.keys()
    if packages and needs_same_versions:
        raise pickle.UnpicklingError(text)
    try:
        value = Unpickler(file).load()
    except Exception as error:
        raise pickle.UnpicklingError(f"{subject} can't be unpickled: {error!r}. {text}") from error
    if packages - {"Python"}:
        warn(f"{subject} may work differently, since {text}")
    return value


def load(request: str | bytes) -> Any:
    """Return a call's arguments."""
    data = request.encode() if isinstance(request, str) else request
    if data.startswith(PICKLED.encode()):
        return unpickle(io.BytesIO(base64.b64decode(data[len(PICKLED) :])), "an argument")
    return decode(json.loads(data), find)


class State:
    """The generated module calls this. `files` says which pickle has each value."""

    def __init__(self, namespace: dict[str, Any], files: dict[str, int]):
        script.__dict__ = namespace
        self._directory = Path(namespace["__file__"]).parent / STATE_DIR
        self._files = files
        self.loaded: dict[int, dict[str, Any]] = {}
        # By the ID of an object that an import has made. The object is kept too, so that its ID isn't used again.
        self._first_label: dict[int, tuple[str, Any]] = {}

    def value(self, label: str, needs_same_versions: bool = False) -> Any:
        number = self._files[label]
        if number not in self.loaded:
            with (self._directory / str(number)).open("rb") as file:
                self.loaded[number] = unpickle(file, label, needs_same_versions)
        return self.loaded[number][label]

    def import_all(self, modules: list[str]) -> None:
        for module in modules:
            with contextlib.suppress(Exception, SystemExit):  # the code that needs the module reports this
                importlib.import_module(module)

    def put(self, key: str, name: str, label: str, needs_same_versions: bool) -> None:
        """Set an attribute of a module, class or function, in place of what its code has made."""
        try:
            owner, value = find(key), self.value(label, needs_same_versions)
            if name == "registry" and hasattr(owner, "dispatch"):
                for kind, function in value.items():
                    owner.register(kind, function)
            elif not self._refill(label, vars(owner).get(name), value):
                setattr(unwrap(owner) if name.endswith("defaults__") else owner, name, value)
        except Exception as error:
            warn(f"{label} has the value that its code gives it on the worker, because {error}")

    def _refill(self, label: str, old: Any, new: Any) -> bool:
        """Names that shared an object at their import may have different values now, so only the first fills it."""
        is_new_shared = len(self.loaded[self._files[label]]) > 1
        first, _ = self._first_label.setdefault(id(old), (label, old))
        return not is_new_shared and first == label and refill(old, new)

    def either(self, first: Callable[[], Any], second: Callable[[], Any], warning: str) -> Any:
        try:
            return first()
        except Exception as error:
            warn(f"{warning}, because of {error!r}")
            return second()

    def evaluate_annotations(self, definition: Any) -> Any:
        """Undo HEADER where that is possible, for decorators and other code that reads annotations."""
        frame = sys._getframe(1)
        annotations = definition.__annotations__
        for name, text in list(annotations.items()):
            with contextlib.suppress(Exception):
                annotations[name] = eval(text, frame.f_globals, dict(frame.f_locals))
        return definition


def refill(old: Any, new: Any) -> bool:
    """Give an object another's content, if that is possible. A decorator of its module may still hold the old one."""
    if type(old) is not type(new) or old is new:
        return False
    if type(old) in (dict, list, set, collections.Counter, collections.defaultdict):
        old.clear()
        (old.extend if isinstance(old, list) else old.update)(new)
        return True
    is_plain = has_only_attributes(type(old)) and not is_record(type(old))  # a record may be a shared constant
    return is_plain and not hasattr(type(old), "__slots__") and refill(vars(old), vars(new))


@functools.lru_cache(maxsize=4096)
def code_of(source: str, free_names: Iterable[str]) -> types.CodeType:
    """Compile a function without running its definition."""
    node: Any = next(n for n in ast.walk(ast.parse(source)) if hasattr(n, "args"))
    name = getattr(node, "name", "<lambda>")
    node.args.defaults, node.type_params = [], []
    node.args.kw_defaults = [None] * len(node.args.kwonlyargs)
    outer: Any = ast.parse(f"{HEADER}def outer({', '.join(free_names)}): pass")
    if name == "<lambda>":
        node = ast.copy_location(ast.Expr(node), node)
    elif name not in free_names:
        outer.body[1].body = ast.parse(f"global {name}").body
    outer.body[1].body.append(node)
    file = f"<source {hash(source):x}>"
    linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
    code = compile(outer, file, "exec")
    for wanted in ("outer", name):
        code = next(one for one in code.co_consts if inspect.iscode(one) and one.co_name == wanted)
    return code


def function_of(source: str, module: str, cells: dict[str, types.CellType]) -> Any:
    code = code_of(source, tuple(cells))
    return types.FunctionType(code, vars(find(f"{module}:")), closure=tuple(cells[name] for name in code.co_freevars))


def unchanged(value: Any) -> Any:
    return value


def dict_if_possible(data: bytes) -> Any:
    with contextlib.suppress(pickle.UnpicklingError):
        return unpickle(io.BytesIO(data), "an annotation")
    return {}


def new_object(kind: type) -> Any:
    return dict.__new__(kind) if issubclass(kind, dict) else object.__new__(kind)


def new_cell() -> types.CellType:
    return types.CellType()


def set_attributes(owner: Any, attributes: dict[str, Any]) -> None:
    for name, value in attributes.items():
        setattr(owner, name, value)


def build(tag: str, parts: Any) -> Any:
    return array_of(**parts) if tag == "$array" else BUILDERS[tag](*parts)


def number_of(dtype: str, number: Any) -> Any:
    """A worker needs no NumPy for the items of an array."""
    return number if version_of("numpy") == "missing" else sys.modules["numpy"].dtype(dtype).type(number)


@functools.cache
def row_class(name: str, fields: tuple[str, ...]) -> Any:
    return collections.namedtuple(name, fields, rename=True)


def row_of(name: str, fields: tuple[str, ...], *items: Any) -> Any:
    return row_class(name, fields)._make(items)
