"""What a deployed function's task runs before it serves, if the deploy names no call to warm up with."""

import ast
import builtins
import contextlib
import inspect
import re
import sys
from typing import Any

from ._classes import is_own, namespace_of, signature_of, unwrap
from ._origins import name_filled_by, root_of
from ._output import warn
from ._source import global_names, look_up, read_definition

ADVICE = 'deploy with the arguments of a real call, such as warm_up={"text": "hello"}'
HARMLESS = re.compile(r"print|open|(_?(?i:log(ger|ging)?)|tempfile|time)\.\w+|torch\.(no_grad|inference_mode|autocast)")
"""Matches the names of functions whose effects prepare no model."""


class NeedsACall(Exception):
    pass


class Scope:
    """A function's statements, and the names that they can read before the function is called."""

    def __init__(self, function: Any, instance: object):
        self.body = body_of(function)
        nodes = [node for statement in self.body for node in ast.walk(statement)]
        self.known = {**outer_names(function, nodes), "self": instance}
        branches = [node for node in nodes if isinstance(node, ast.If | ast.Match | ast.Try)]
        self.conditional = {node for branch in branches for node in ast.walk(branch) if node is not branch}
        self._stores = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
        self._function = function
        self._declared = {name for node in nodes if isinstance(node, ast.Global) for name in node.names}

    def run(self, node: ast.AST) -> None:
        if isinstance(node, ast.If):
            self._run_as_function(node)
        else:
            exec(ast.unparse(node), self.known)

    def _run_as_function(self, node: ast.If) -> None:
        """The statement may set globals, and define functions that use its variables."""
        definition: Any = ast.parse(f"def load(): global {', '.join(self._declared)}").body[0]
        definition.body.append(node)
        code = self._function.__code__
        local = {*code.co_varnames, *code.co_cellvars, *code.co_freevars}
        needed = sorted(global_names(ast.unparse(definition)) & local)
        earlier = {store.id for store in self._stores if store.lineno < node.lineno} & local
        earlier |= signature_of(self._function).parameters.keys()
        missing = {*needed, *(earlier & names_in(node))} - self.known.keys()
        if missing:
            raise NeedsACall(f"these variables are set only during a call: {', '.join(sorted(missing))}")
        definition.args.args = [ast.arg(name) for name in needed]
        defined: dict[str, Any] = {}
        exec(ast.unparse(definition), self._function.__globals__, defined)
        defined["load"](*(self.known[name] for name in needed))

    def fills_global(self, node: ast.AST) -> bool:
        return name_filled_by(node) in self._declared

    def has_outer_effect(self, node: ast.AST) -> bool:
        """Report whether code sets something outside the function, or calls something there only for its effect."""
        match node:
            case ast.Name(name, ast.Store()):
                return name in self._declared
            case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                return root_of(node) in self.known
            case ast.Expr(ast.Call(called)) | ast.withitem(ast.Call(called)):
                is_searched = is_helper(unwrap(self.function_named(called)))
                return root_of(called) in self.known and not is_searched and not HARMLESS.fullmatch(ast.unparse(called))
        return False

    def called_by(self, node: ast.expr) -> Any:
        return self.function_named(node.func) if isinstance(node, ast.Call) else None

    def function_named(self, name: ast.expr) -> Any:
        """Return None for other objects, whose __getattr__ could do anything."""
        receiver, _, method = ast.unparse(name).partition(".")
        value = getattr(type(self.known["self"]), method, None) if receiver == "self" else look_up(name, self.known)
        if inspect.ismethod(value):
            value = value.__func__
        return value if inspect.isfunction(value) or inspect.getattr_static(value, "__wrapped__", None) else None


class Loaders:
    """Runs the imports and loaders of a function and of its helpers, and skips their other code.

    A loader is a call of a cached function, or an `if` that fills an empty global. A branch's models are loaded too.
    A loader that skipped code might prepare is left to the first call. Only one that each call needs fails the deploy.
    """

    def __init__(self, instance: object):
        self._instance = instance
        self._visited: set[object] = set()
        self._skipped_effect = ""
        self._is_optional = False  # within a helper that only some calls reach

    def visit(self, function: Any) -> None:
        function = unwrap(getattr(function, "__func__", function))
        if not is_helper(function) or function in self._visited:
            return
        self._visited.add(function)
        scope = Scope(function, self._instance)
        for statement in scope.body:
            if isinstance(statement, ast.Import | ast.ImportFrom):
                self._run(statement, scope)
            else:
                self._search(statement, scope)

    def _search(self, node: ast.AST, scope: Scope) -> None:
        if scope.fills_global(node):
            self._run(node, scope)
            return
        for child in ast.iter_child_nodes(node):
            if child in scope.conditional and isinstance(child, ast.Expr) and is_cached(scope.called_by(child.value)):
                self._skipped_effect = ast.unparse(child)  # it is there for an effect that only some calls want
            else:
                self._search(child, scope)
        if isinstance(node, ast.Call):
            call = without_thread(node)
            if node in scope.conditional:
                scope.conditional.add(call)
            self._follow(call, scope)
        elif scope.has_outer_effect(node):
            self._skipped_effect = ast.unparse(node)

    def _follow(self, call: ast.Call, scope: Scope) -> None:
        if is_cached(scope.called_by(call)) and names_in(call) <= scope.known.keys():
            self._run(call, scope)
            return
        for name in [call.func, *call.args]:  # an argument may be a helper, as in map(helper, items)
            was_optional = self._is_optional
            self._is_optional = was_optional or call in scope.conditional
            self.visit(scope.function_named(name))
            self._is_optional = was_optional

    def _run(self, node: ast.AST, scope: Scope) -> None:
        line = ast.unparse(node).partition("\n")[0]
        if self._skipped_effect and not imports_standard_library(node):
            warn(f"`{line}` is left to the first call, since it follows `{self._skipped_effect}`. To try it, {ADVICE}")
            return
        try:
            scope.run(node)
        except Exception as error:
            if not (self._is_optional or node in scope.conditional or isinstance(error, NeedsACall)):
                raise RuntimeError(
                    f"`{line}` failed. If it is optional, or needs other statements, {ADVICE}"
                ) from error
            warn(f"`{line}` is left to the calls that need it, since it fails alone: {error!r}. To be sure, {ADVICE}")


def is_helper(value: Any) -> bool:
    return inspect.isfunction(value) and is_own(value.__module__)


def is_cached(value: Any) -> bool:
    cache = inspect.unwrap(value, stop=lambda wrapper: hasattr(wrapper, "cache_info"))
    return hasattr(cache, "cache_info") and not inspect.iscoroutinefunction(unwrap(value))


def imports_standard_library(node: ast.AST) -> bool:
    match node:
        case ast.Import(aliases):
            return all(alias.name.partition(".")[0] in sys.stdlib_module_names for alias in aliases)
        case ast.ImportFrom(str(module), level=0):
            return module.partition(".")[0] in sys.stdlib_module_names
    return False


def body_of(function: Any) -> list[ast.stmt]:
    with contextlib.suppress(OSError, TypeError):  # it has no source
        return read_definition(function)[1].body
    return []


def outer_names(function: Any, nodes: list[ast.AST]) -> dict[str, Any]:
    """Return the names that a function can read and doesn't assign."""
    assigned = {*function.__code__.co_varnames, *function.__code__.co_cellvars}
    assigned |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    assigned |= {node.arg for node in nodes if isinstance(node, ast.arg)}
    return {name: value for name, value in (vars(builtins) | namespace_of(function)).items() if name not in assigned}


def without_thread(call: ast.Call) -> ast.Call:
    """Return the call that asyncio would make in a thread, or the call itself."""
    match call:
        case ast.Call(ast.Attribute(attr="to_thread"), [called, *arguments]):
            return ast.Call(called, arguments, call.keywords)
        case ast.Call(ast.Attribute(attr="run_in_executor"), [_, called, *arguments]):
            return ast.Call(called, arguments, [])
    return call


def names_in(code: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(code) if isinstance(node, ast.Name)}
