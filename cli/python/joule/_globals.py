"""Decides whether a global or an attribute travels as its value, or is computed on the worker."""

import ast
import contextlib
import functools
import inspect
import io
import marshal
import math
import os
import re
import sys
import types
import zlib
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ._attributes import is_own_module
from ._classes import is_definition, own_modules, unwrap
from ._leaks import Variables, has_credential, has_whole, readable, refusal
from ._origins import (
    ANY_VARIABLE,
    MODEL_METHODS,
    Definition,
    Origin,
    Scope,
    loaded_names,
    local_names,
    name_filled_by,
    progress_of,
    scope_around,
    scope_of,
)
from ._pickles import ATOMS, Packed, name_of
from ._values import encode, is_immutable

PIECE_LENGTH_MIN = 6  # of a string that is nothing but a secret, or that was cut from one
SEARCHED_BYTES_MAX = 100_000  # a larger global is searched only for whole secrets, unless it is derived from one
WATCHED_BYTES_MAX = 1 << 20  # of an attribute that each call compares
AVOIDABLE_BYTES_MAX = 256 << 20  # of a value that a worker could make by itself, such as a downloaded model
PLACE = re.compile(r".*(cwd|__file__|abspath|realpath|resolve|absolute)")
CREDENTIAL = re.compile(
    r"(?i)(\w+_)?(secret|authorization|password|passwd|credentials?|token|(api|access|db|private)_?key)|(?-i:\w+_KEY)"
)
SAME_NUMBERS = "so with a seed, all workers draw the same numbers: pass each call a seed of its own"


@dataclass
class Recipe:
    """The statements that made a value, as the source of a function."""

    FUNCTION = "_joule_compute"
    source: str
    scope: Scope
    is_required: bool
    """Whether the value itself can't or must not be sent."""
    warning: str = ""


def has_no_state(value: object) -> bool:
    """Report whether a value is a function, a class, a type alias, a lock or a sentinel."""
    is_marker = type(value) is object or isinstance(value, types.GenericAlias | types.UnionType)
    return is_marker or is_definition(unwrap(value)) or type(value).__module__ in ("typing", "_thread")


def is_empty(value: object) -> bool:
    return value is None or (type(value) in (dict, list) and not value)


def watch_content(packed: Packed) -> Callable[[], bool]:
    """Return a function that reports whether a value is unchanged. marshal is much faster, but not with cycles."""
    value, by_value, is_tree = packed.value, packed.by_value, not packed.has_repeats
    if all(type(item) in ATOMS for item in value.values()):
        return lambda: True

    def dump() -> bytes:
        with contextlib.suppress(ValueError):
            if is_tree:
                return marshal.dumps(value, 2)
        with contextlib.suppress(TypeError):
            return Packed(value, by_value).data
        return b""

    before = dump()
    return lambda: dump() == before


def watch_value(value: object, uses: Callable[[], object]) -> Callable[[], bool]:
    """Like watch_content. A large or unpicklable value is compared once per statement, and when `uses()` changes."""
    with contextlib.suppress(TypeError):
        return watch_content(Packed({"": value}, limit=WATCHED_BYTES_MAX))
    before = checksums_of(value)
    is_unchanged_at = functools.lru_cache(maxsize=1)(lambda *_: checksums_of(value) == before)
    return lambda: is_unchanged_at(progress_of(vars(sys.modules["__main__"])), uses())


def checksums_of(value: object) -> list[int | None]:
    """Return a value's checksum. If it has none, as when it holds a lock, return those of its attributes."""
    if (whole := checksum_of(value)) is not None:
        return [whole]
    return [checksum_of(part) for part in getattr(value, "__dict__", {}).values()]


def checksum_of(value: object) -> int | None:
    try:
        return zlib.crc32(Packed({"": value}, limit=AVOIDABLE_BYTES_MAX).data)
    except TypeError:
        return None


class Global:
    """A global of a script or notebook. With `by_value`, it is a function whose definition doesn't run again."""

    def __init__(self, name: str, value: Any, scope: Scope, variables: Variables, by_value: bool = False):
        self.name = self.label = name
        self.value = value
        self._scope = scope
        self._variables = variables
        self._home, self._name_at_home = scope.home_of(name)
        self._setters = self._home.setters(self._name_at_home)
        self.origin = Origin() if by_value else scope.trace(name, Origin())
        self.packed: Packed | None = None
        self._pack(AVOIDABLE_BYTES_MAX if self.can_be_made_anew() else math.inf, [value] if by_value else [])
        if self.packed and f"__main__:{name}" in self.packed.definitions and name_of(value) and not by_value:
            self.packed = None  # its pickle would be nothing but its name

    def _pack(self, limit: float, by_value: list[Any]) -> None:
        self.packed, self.why_not = None, "it has no source"
        try:
            self.packed = Packed({self.label: self.value}, by_value, limit)
        except TypeError as error:
            self.why_not = str(error)
        self.objects = self.packed.objects if self.packed else {}

    def recipe(self) -> Recipe | None:
        """Return how the worker computes the value, or None if it gets the value."""
        secrets = set() if is_empty(self.value) else self._secrets_read()
        is_derived = bool(self.origin.probes or self.origin.variables)
        is_wanted = is_derived and not self._variables.only_here(self.origin.variables)
        if any(probe.endswith("cpu_count") for probe in self.origin.probes):  # the script may split its work by it
            is_wanted = is_wanted and not self._is_used_here()
        if any(map(PLACE.fullmatch, self.origin.probes)) and self._is_data():
            is_wanted = is_wanted and bool(re.search(r"[/\\]", str(self.value)))  # or it is named after its directory
        if self._is_repeatable() and (secrets or is_wanted) and self._is_unchanged():
            return Recipe(self._source(), self._home, is_required=bool(secrets))
        packed = self.packed
        is_local = not packed or packed.has_generator or self._variables_within()
        is_possible = self.can_be_made_anew() if packed else self._has_one_assignment()
        if not is_possible or not (is_local or (is_derived and not self._is_data())):
            return None
        warning = f"each worker creates its own {self.name} by the same assignment"
        warning += "" if self.can_be_made_anew() else ", without the changes that were made here"
        warning += f", {SAME_NUMBERS}" if packed and packed.has_generator else ""
        return Recipe(self._source(), self._home, True, "" if has_no_state(self.value) else warning)

    def remake(self) -> Recipe | None:
        """Return what a worker can do if its packages have other versions than the value's."""
        return Recipe(self._source(), self._home, is_required=False) if self.can_be_made_anew() else None

    def _source(self) -> str:
        name, module = self._name_at_home, self._home.namespace.get("__name__")
        function: Any = ast.parse(f"def {Recipe.FUNCTION}(): from {module} import {name}; return {name}").body[0]
        if self._home is self._scope or "__file__" not in self.origin.probes:  # only its module knows that
            function.body[:1] = self._setters
        return ast.unparse(function)

    def _is_data(self) -> bool:
        """Report whether a value has no objects, which could hold a device, a connection or a key."""
        return bool(self.packed and not self.packed.versions and not self._variables_within())

    def _is_repeatable(self) -> bool:
        home, name = self._home, self._name_at_home
        is_same = bool(self._setters) and not home.changers(name) and home.namespace.get(name, self) is self.value
        return is_same and not self._variables.only_here(home.variables_in(ast.Module(self._setters, [])))

    def _is_unchanged(self) -> bool | None:
        """Report whether the statements give the current value here, or None if they can't be tried."""
        namespace = dict(self._home.namespace)
        with contextlib.suppress(Exception), contextlib.redirect_stdout(io.StringIO()):
            if self._setters and self._home.is_pure(self._setters):
                exec(self._source(), namespace)
                return bool(encode(namespace[Recipe.FUNCTION]()) == encode(self.value))
        return None

    def can_be_made_anew(self) -> bool:
        """Report whether an object's assignment gives its current state, because no code here has used it."""
        return self._has_one_assignment() and (has_no_state(self.value) or not self._is_used_here())

    def _has_one_assignment(self) -> bool:
        """Report whether one statement made an object, such as a client or a lock, and a worker can repeat it."""
        if not self._is_repeatable() or not all(map(prepares_a_model, self._setters[1:])):
            return False
        home, statement = self._home, self._setters[0]
        text = ast.unparse(statement)
        if hasattr(statement, "body") or re.search(
            r"\b(open|input|getpass|parse_\w*args|remote|map)\(|\b(await|joule|argv)\b", text
        ):
            return False
        ingredients = set().union(*map(loaded_names, self._setters)) - {self._name_at_home}
        values = [
            *(getattr(node, "value", None) for node in ast.walk(statement)),
            *map(home.namespace.get, ingredients),
        ]
        if any(isinstance(value, str | os.PathLike) and os.path.isfile(value) for value in values):
            return False
        later = Scope(home.statements[home.statements.index(statement) + 1 :], home.namespace)
        return not any(later.setters(ingredient) for ingredient in ingredients)

    def _is_used_here(self) -> bool:
        code = self._scope.local_code() + self._home.local_code()
        others = [node for node in code if node not in self._setters]
        return any({self._name_at_home, self.name} & (loaded_names(node) - local_names(node)) for node in others)

    def _secrets_read(self) -> set[str]:
        read = self.origin.variables | (self.origin.strings if ANY_VARIABLE in self.origin.variables else set())
        return read & self._variables.secret

    def _variables_within(self) -> set[str]:
        """Return the private variables whose values are in an object. Its package may have read them by itself."""
        is_settings = hasattr(type(self.value), "settings_customise_sources")  # pydantic's, whose class is the user's
        if not self.packed or not (self.packed.versions or is_settings):
            return set()
        text = readable(self.packed.data)
        names = self._variables.secret | set(filter(CREDENTIAL.fullmatch, os.environ))
        fields = self._variables.given & {field.upper() for field in self.packed.strings}  # as from a file .env
        return fields | {name for name in names if has_whole(text, os.environ[name].strip())}

    def _secret_within(self) -> str | None:
        """Return the name of a secret that the value contains, or whose token or password it contains."""
        if not self.packed or not self._variables.secret:
            return None
        text, suspects = readable(self.packed.data), self._secrets_read()
        if len(text) <= SEARCHED_BYTES_MAX and not isinstance(self.value, str | bytes):  # code may have filled it
            read = {ANY_VARIABLE} if self.packed.versions else self._scope.variables_read()
            suspects |= self._variables.secret if ANY_VARIABLE in read else read
        for name in sorted(self._variables.secret):
            secret = os.environ[name].strip()
            pieces = {secret} & self.packed.strings
            if name in self._secrets_read() and isinstance(self.value, str) and self.value in secret:
                pieces.add(self.value)
            is_plain = any(len(piece) >= PIECE_LENGTH_MIN for piece in pieces) or has_whole(text, secret)
            is_named = name in self.packed.strings and secret in self.packed.strings  # as in a copy of the environment
            if is_plain or is_named or (name in suspects and has_credential(text, secret)):
                return name
        return None

    def refuse_secrets(self) -> None:
        if secret := self._secret_within():
            raise refusal(f"{self.name} contains all or part of", secret)

    def warnings(self) -> list[str]:
        """Say what is odd about sending the value."""
        assert self.packed
        found = []
        if self.packed.has_generator:
            found.append(f"each worker gets a copy of {self.label}, so its random generators draw the same numbers")
        if self._causes() and not (is_empty(self.value) and self.value is not None):
            found.append(comes_from(self.label, self._causes()))
        return found

    def _causes(self) -> str:
        return Origin(self.origin.probes, self.origin.variables | self._variables_within()).describe()


def comes_from(name: str, causes: str) -> str:
    advice = "name variables in secret= or env=, and " if re.search(r"\$|the environment", causes) else ""
    return (
        f"{name} comes from {causes} on this machine, and hosts get that value. "
        f"For the worker's own value, {advice}compute it within the function"
    )


class Attribute(Global):
    """A global of a module, or an attribute of a class or function. Unsent, it has what its code gives it."""

    def __init__(
        self, owner: Any, name: str, variables: Variables, is_assigned: bool, reached: Collection[types.FunctionType]
    ):
        """With `is_assigned`, the script sets it, perhaps to the very value that it has here, such as "cpu".

        `reached` has the functions that the worker may call.
        """
        self._is_assigned = is_assigned
        self.owner, self.name, self._name_at_home, self._variables = owner, name, name, variables
        self.key = str(name_of(owner))
        self.label = ".".join(filter(None, [*self.key.removeprefix("__main__:").split(":"), name]))
        self.value = getattr(unwrap(owner), name) if name.endswith("defaults__") else vars(owner)[name]
        if name == "registry" and hasattr(owner, "dispatch"):
            self.value = dict(self.value)
        self._scope = self._home = scope_of_attributes(owner)
        self._setters = self._scope.setters(name)
        self.origin = self._scope.trace(name, Origin())
        if inspect.isclass(owner):
            self._scope.trace_attribute(name, self.origin)
        is_patched = inspect.isfunction(self.value) and name_of(self.value) == self.key + name
        self._pack(AVOIDABLE_BYTES_MAX, [self.value] if is_patched else [])
        places = {probe for probe in self.origin.probes if PLACE.fullmatch(probe)}
        if places and self._is_data() and not self._has_local_path():  # such as defaults from a file beside the module
            self.origin.probes -= places
        self._reason = self._reason_to_keep(reached)
        is_in_use = self._reason in (None, "")  # otherwise a warning says that changes stay here
        self.checks = [watch_content(self.packed)] if self.packed and self.is_watched() and is_in_use else []
        if self._reason is not None:
            self.packed = None

    def _has_local_path(self) -> bool:
        """Report whether the value has a path in the same top directory as its module or this process, as in /home."""
        assert self.packed
        places = [Path.cwd(), Path(self._scope.namespace.get("__file__", "")).resolve()]
        text = readable(self.packed.data).replace("\\", "/")
        return any(Path(*place.parts[:2]).as_posix() in text for place in places)

    def _reason_to_keep(self, reached: Collection[types.FunctionType]) -> str | None:
        """Return None if the value is sent, and "" if the worker's own value is right."""
        is_function = not inspect.ismodule(self.owner) and not inspect.isclass(self.owner)
        is_managed = inspect.isclass(self.owner) and type(self.owner).__module__ not in ("builtins", "abc", "__main__")
        if (has_no_state(self.value) and not self.packed) or (is_managed and not self._is_data()):
            return ""
        if not self.packed:
            return self.why_not
        if self.packed.has_generator and len(self._setters) == 1 and not self._is_assigned:
            return f"it has a random generator, {SAME_NUMBERS}"
        has_package = self.packed.versions.keys() - {"Python"}  # its object may have chosen a device by itself
        if (self._causes() or has_package) and self._is_loaded_on_first_use(reached):
            return "it is loaded on first use. To use yours, pass it as an argument"
        if self._causes():
            is_unchanged = is_function or self._is_unchanged()
            if is_unchanged and not self._is_assigned:
                return ""
            if is_unchanged is None or not self._is_data():
                return f"it comes from {self._causes()}"
        return f"it contains ${secret}" if (secret := self._secret_within()) else None

    def _is_loaded_on_first_use(self, reached: Collection[types.FunctionType]) -> bool:
        """Report whether only the worker's loaders set a module's global, and need no argument for that."""
        if self.value is None or self._is_assigned or not inspect.ismodule(self.owner):
            return False
        names = {function.__name__ for function in reached if function.__globals__ is vars(self.owner)}
        setters = [
            (function, setter)
            for function in self._scope.local_functions
            if self.name not in local_names(function)
            for setter in self._scope.within(function).setters(self.name)
            if ast.unparse(setter) != f"{self.name} = None"
        ]
        return bool(setters) and all(
            function.name in names
            and name_filled_by(setter) == self.name
            and not loaded_names(setter) & parameter_names(function)
            for function, setter in setters
        )

    def is_setting(self) -> bool:
        """Report whether a module's global is one that the script assigns, or that no import can add to."""
        is_simple = inspect.ismodule(self.owner) and bool(self.packed and not self.packed.definitions)
        return is_simple and (self._is_assigned or type(self.value) in ATOMS or is_immutable(self.value))

    def parts(self) -> list[tuple[types.ModuleType, str]]:
        """Return the modules' globals that lie within an unsent value. They may have changed since their import."""
        if self._reason != "" or not self.objects:
            return []
        modules = filter(is_own_module, own_modules())
        globals_ = [(module, *item) for module in modules for item in vars(module).items()]
        first_names = {id(value): (module, name) for module, name, value in reversed(globals_)}
        return [place for key, place in first_names.items() if key in self.objects]

    def kept_because(self, reason: str) -> str:
        return f"each worker computes its own {self.label}, without the changes that were made here: {reason}"

    def warnings(self) -> list[str]:
        if not self.packed:
            return [self.kept_because(self._reason)] if self._reason else []
        found = super().warnings()
        if not self.is_watched():
            found.append(
                f"{self.label} is too large to compare at each call: after changing it in a loop, call close()"
            )
        has_text = any(len(text) >= PIECE_LENGTH_MIN for text in self.packed.strings - {self.label})
        if has_text and (names := sorted(filter(CREDENTIAL.fullmatch, {self.name, *self.packed.strings}))):
            found.append(f"hosts get {self.label}, with its {names[0]}. If that is private, pass it with secret=")
        return found

    def is_watched(self) -> bool:
        return bool(self.packed and len(self.packed.data) <= WATCHED_BYTES_MAX)


def scope_of_attributes(owner: Any) -> Scope:
    """Return the statements that have set the attributes of a module, class or function."""
    if inspect.ismodule(owner):
        scope = scope_of(vars(owner))
        scope.local_functions = [node for node in scope.statements if isinstance(node, Definition)]  # any may have run
        return scope
    scope = scope_around(owner, "")
    name = unwrap(owner).__name__
    nodes = [node for statement in scope.statements for node in ast.walk(statement) if isinstance(node, Definition)]
    line = unwrap(owner).__code__.co_firstlineno if inspect.isfunction(unwrap(owner)) else 0
    namesakes = [node for node in nodes if node.name == name]
    node = max(reversed(namesakes), key=lambda one: [*one.decorator_list, one][0].lineno == line, default=None)
    if isinstance(node, ast.ClassDef):
        return Scope(node.body, {**scope.namespace, **vars(owner)}, scope)
    defaults = [*node.args.defaults, *filter(None, node.args.kw_defaults)] if node else []
    source = f"__defaults__ = __kwdefaults__ = [{', '.join(map(ast.unparse, defaults))}]"
    return Scope(ast.parse(source).body, scope.namespace, scope)


def parameter_names(function: Definition) -> set[str]:
    return {node.arg for node in ast.walk(function) if isinstance(node, ast.arg)}


def prepares_a_model(statement: ast.stmt) -> bool:
    match statement:
        case ast.Expr(ast.Call(ast.Attribute(attr=method))) | ast.Assign(value=ast.Call(ast.Attribute(attr=method))):
            return method in MODEL_METHODS
    return False
