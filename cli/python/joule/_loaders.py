"""What a deployed function's task runs before it serves, if the deploy names no call to warm up with."""

import ast
import builtins
import contextlib
import inspect
from collections.abc import Iterable, Iterator
from typing import Any

from ._classes import is_own, namespace_of, unwrap
from ._source import look_up, read_definition

ADVICE = 'deploy with the arguments of a real call, such as warm_up={"text": "hello"}'


class Loaders:
    """Runs the imports of a function and of its helpers, and their calls of cached functions.

    Calls in branches run too: a deploy that fails for an unused model is better than a broken model that serves.
    """

    def __init__(self, instance: object):
        self._instance = instance
        self._visited: set[object] = set()
        self._has_skipped = False
        self.is_out_of_order = False
        """Whether something ran without the code before it, which might have changed its result."""

    def visit(self, function: Any) -> None:
        if hasattr(function, "__wrapped__"):  # its decorator's code doesn't run
            self._has_skipped = True
        function = unwrap(getattr(function, "__func__", function))
        if not is_helper(function) or function in self._visited:
            return
        self._visited.add(function)
        body = body_of(function)
        nodes = list(innermost_first(body))
        known = {**outer_names(function, nodes), "self": self._instance}
        for node in nodes:
            match node:
                case ast.Import() | ast.ImportFrom() if node in body:
                    self._run(node, known)
                case ast.Call():
                    self._follow(without_thread(node), known)
                case ast.Import() | ast.ImportFrom() | ast.Global() | ast.Nonlocal() | ast.AugAssign():
                    self._has_skipped = True
                case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                    self._has_skipped = True

    def _follow(self, call: ast.Call, known: dict[str, Any]) -> None:
        called = self._function_named(call.func, known)
        if is_cached(called) and names_in(call) <= known.keys():
            self._run(call, known)
            return
        if not is_helper(called):
            self._has_skipped = True
        self.visit(called)
        for argument in call.args:  # as in map(helper, items)
            self.visit(self._function_named(argument, known))

    def _function_named(self, name: ast.expr, known: dict[str, Any]) -> Any:
        """Return None for other objects, whose __getattr__ could do anything."""
        receiver, _, method = ast.unparse(name).partition(".")
        value = getattr(type(self._instance), method, None) if receiver == "self" else look_up(name, known)
        if inspect.ismethod(value):
            value = value.__func__
        return value if inspect.isfunction(value) or inspect.getattr_static(value, "__wrapped__", None) else None

    def _run(self, node: ast.AST, known: dict[str, Any]) -> None:
        self.is_out_of_order = self._has_skipped
        source = ast.unparse(node)
        try:
            exec(source, known)
        except Exception as error:
            raise RuntimeError(f"`{source}` failed. If it is optional, or needs other statements, {ADVICE}") from error


def is_helper(value: Any) -> bool:
    return inspect.isfunction(value) and is_own(value.__module__)


def is_cached(value: Any) -> bool:
    cache = inspect.unwrap(value, stop=lambda wrapper: hasattr(wrapper, "cache_info"))
    return hasattr(cache, "cache_info") and not inspect.iscoroutinefunction(unwrap(value))


def innermost_first(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    for node in nodes:
        yield from innermost_first(ast.iter_child_nodes(node))
        yield node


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


def names_in(call: ast.Call) -> set[str]:
    return {node.id for node in ast.walk(call) if isinstance(node, ast.Name)}
