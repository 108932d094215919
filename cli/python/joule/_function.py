"""The decorators that let a Python function or class run on workers."""

from __future__ import annotations

import functools
import inspect
import itertools
import os
import shlex
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import MethodType
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, cast, overload

from ._apps import App
from ._calls import Call, in_thread
from ._classes import annotations_of, has_only_attributes, signature_of
from ._deploy import deploy
from ._flags import check_names
from ._globals import watch_value
from ._options import DeployOptions, MapOptions
from ._origins import REMOTE_METHODS
from ._output import warn
from ._plain import keeps_tuples
from ._pool import Environment, Pool, Request, request_of
from ._protocol import CONCURRENCY_VARIABLE
from ._spawn import AttachedCall, CallOptions, FunctionCall, refuse_resume, spawn, writes_volume

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


def function(
    *,
    image: str,
    pip: Sequence[str] = (),
    setup: Sequence[str] = (),
    project: str | os.PathLike[str] | None = None,
    **options: Unpack[MapOptions],
) -> Callable[[Callable[P, R]], Function[P, R]]:
    """Give a function .remote(), .map(), .spawn() and .deploy(). The image needs python3, from 3.10 on.

    `setup` has shell commands that each worker runs first, and `pip` the arguments of `pip install`. `project` is a
    directory whose files the workers get. The other options are those of `joule map`.
    """
    environment = environment_of(image, pip, setup, project, options)

    def decorate(local: Callable[P, R]) -> Function[P, R]:
        owner = local.__qualname__.rpartition(".")[0]
        if inspect.isclass(local) or inspect.ismethod(local) or (owner and not owner.endswith("<locals>")):
            raise TypeError(f"{local.__qualname__}: must be a plain function; a class takes @joule.cls")
        return Function(local, Pool(local, environment))

    return decorate


def cls(
    *,
    image: str,
    pip: Sequence[str] = (),
    setup: Sequence[str] = (),
    project: str | os.PathLike[str] | None = None,
    **options: Unpack[MapOptions],
) -> Callable[[type], Any]:
    """Give a class's methods .remote() and .map(). Each worker runs the constructor once. See function()."""
    environment = environment_of(image, pip, setup, project, options)
    is_worker = CONCURRENCY_VARIABLE in os.environ
    return lambda local: local if is_worker else Class(local, environment)


def environment_of(
    image: str,
    pip: Sequence[str],
    setup: Sequence[str],
    project: str | os.PathLike[str] | None,
    options: Mapping[str, object],
) -> Environment:
    check_options(options)
    requirements = []
    for word in [pip] if isinstance(pip, str) else pip:
        requirements += shlex.split(word) if word.startswith("-") else [word]  # such as "-r requirements.txt"
    commands = [setup] if isinstance(setup, str) else list(setup)
    return Environment(image, requirements, commands, None if project is None else Path(project).absolute(), options)


def check_options(options: Mapping[str, object], kind: Any = MapOptions) -> None:
    check_names(options, kind)
    for name in options.keys() & {"inputs", "port", "path", "health"}:
        raise TypeError(f"{name}: a function sets it by itself; send files with project= or volume=")
    if options.get("timeout") and not options.get("time_limit") and CONCURRENCY_VARIABLE not in os.environ:
        warn('timeout= limits only requests to the servers. time_limit= limits a call, and its default is "10m"')


class Function(Generic[P, R]):
    """A function that can run on workers. An ordinary call runs it here."""

    def __init__(self, local: Callable[P, R], pool: Pool, method: str = "", instance: Instance | None = None):
        functools.update_wrapper(self, local, updated=())
        self._local = local
        self._pool = pool
        self._method = method
        self._instance = instance
        self._signature = signature_of(local, follows_wrappers=False)
        inner = vars(local)["__wrapped__"] if method else local  # a decorator may collect the items
        self._yields = inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._local(*args, **kwargs)

    def remote(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the function on a worker, which stays for further calls. A generator's items arrive as they are made."""
        call = self._call(args, kwargs)
        return cast(R, call if self._yields else call.result())

    @overload
    async def remote_async(self: Function[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> T: ...
    @overload
    async def remote_async(self, /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def remote_async(self, /, *args: Any, **kwargs: Any) -> Any:
        """Like remote(), but the event loop goes on meanwhile. Cancelling it ends the call."""
        call = self._call(args, kwargs)
        return call if self._yields else await in_thread(call.result, call.close)

    def _call(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call:
        self._signature.bind(*args, **kwargs)
        self._check()
        if writes_volume(self._pool.environment.options):
            return AttachedCall(self._pool, request_of(args, kwargs, self._method, function=self._local))
        return Call(self._pool, request_of(args, kwargs, self._method, self._yields, function=self._local))

    def spawn(self, /, *args: P.args, **kwargs: P.kwargs) -> FunctionCall[R]:
        """Start the call as a detached run, which goes on after Python has ended. joule.call(name) finds it again."""
        self._signature.bind(*args, **kwargs)
        self._check()
        return spawn(self._pool, request_of(args, kwargs, self._method, function=self._local))

    def deploy(
        self, app: str | None = None, /, *, warm_up: Mapping[str, Any] | None = None, **options: Unpack[DeployOptions]
    ) -> App:
        """Serve the function as an app, which needs an API key. With schedule=, run it as a cron job instead.

        Each task calls the function with the arguments in `warm_up` before it serves. If that fails, the deploy fails.
        """
        if self._instance:
            self._instance._warn_of_changes()
        request = Request("", {})
        if options.get("schedule"):
            self._signature.bind()
            if warm_up is not None:
                raise TypeError("warm_up: can't be used with schedule=; try the function with .remote()")
        elif warm_up is not None:
            request = self._warm_up_request(warm_up)
        usual = self._local.__name__.strip("_").replace("_", "-").lower()
        facts = {"method": self._method, "yields": self._yields, "tuples": keeps_tuples(self._local, in_result=False)}
        return deploy(self._pool, facts, request, {"name": app or usual, **options})

    def _warm_up_request(self, arguments: Mapping[str, Any]) -> Request:
        if not isinstance(arguments, Mapping):
            raise TypeError(f"warm_up: must be a dict with a call's arguments by name (got {arguments!r:.100})")
        kwargs = dict(arguments)
        positional = [name for name, p in self._signature.parameters.items() if p.kind is p.POSITIONAL_ONLY]
        args = [kwargs.pop(name) for name in itertools.takewhile(lambda name: name in arguments, positional)]
        try:
            self._signature.bind(*args, **kwargs)
        except TypeError as error:
            raise TypeError(f"warm_up: {error}") from None
        return request_of(args, kwargs, function=self._local)

    def with_options(self, **options: Unpack[CallOptions]) -> Function[P, R]:
        """Return the function with these options in place of the decorator's."""
        check_options(options, CallOptions)
        return Function(self._local, self._pool.with_options(options), self._method, self._instance)

    def _check(self) -> None:
        """Refuse to train a model that couldn't come back, and warn if an instance's changes stay here."""
        if self._instance:
            self._instance._warn_of_changes()
        kind = annotations_of(self._local).get("return")
        if inspect.isclass(kind) and hasattr(kind, "state_dict") and not has_only_attributes(kind):
            raise TypeError(f"a result of type {kind.__name__} can't be sent: return its state_dict()")

    def map(
        self,
        *iterables: Iterable[Any],
        return_exceptions: bool = False,
        stream: bool = False,
        ordered: bool = True,
        **options: Unpack[MapOptions],
    ) -> Iterator[R]:
        """Call the function for all items, as the built-in map does, and return an iterator over the results.

        A call that has failed raises RemoteError when the iterator reaches it. With return_exceptions, the
        iterator yields that error. The same map, started again, does only what is missing or has failed.

        With stream, the map runs while you iterate. With ordered=False, it also yields results in the order in which
        they arrive.
        """
        self._signature.bind(*iterables)
        if any(isinstance(items, str | bytes) for items in iterables):
            raise TypeError("map needs several items, such as a list (got one string)")
        rows = zip(*iterables, strict=True)
        return self.starmap(rows, return_exceptions=return_exceptions, stream=stream, ordered=ordered, **options)

    def starmap(
        self,
        rows: Iterable[Iterable[Any]],
        *,
        return_exceptions: bool = False,
        stream: bool = False,
        ordered: bool = True,
        **options: Unpack[MapOptions],
    ) -> Iterator[R]:
        """Like map(), but each row has the arguments of one call."""
        check_options(options)
        self._check()
        merged = {**self._pool.environment.options, **options}
        refuse_resume(merged)
        if merged.get("check") and (stream or not ordered):
            raise ValueError("stream, ordered=False: a check can take results back, so leave out check=")
        requests = (request_of(self._signature.bind(*row).args, {}, self._method, function=self._local) for row in rows)
        started = self._pool.map(requests, merged, return_exceptions)
        return started.stream(ordered) if stream or not ordered else started.results()

    def close(self) -> None:
        """Stop the workers of .remote() and of streaming maps now."""
        self._pool.close()


class Class:
    """A class whose instances live on workers. Instances with equal arguments share their workers."""

    def __init__(self, local: type, environment: Environment):
        if not inspect.isclass(local):
            raise TypeError(f"{local.__qualname__}: must be a class; a function takes @joule.function")
        functools.update_wrapper(self, local, updated=())
        self._local = local
        self._environment = environment
        self._pools: dict[str, Pool] = {}

    def __call__(self, /, *args: Any, **kwargs: Any) -> Instance:
        arguments = signature_of(self._local).bind(*args, **kwargs)
        constructor = request_of(args, kwargs, function=inspect.getattr_static(self._local, "__init__"))
        pool = self._pools.setdefault(constructor.line, Pool(self._local, self._environment, constructor))
        return Instance(self._local, arguments, pool)

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_local"), name)

    def __setattr__(self, name: str, value: Any) -> None:
        if "_pools" in vars(self):  # the constructor has ended
            setattr(self._local, name, value)
        else:
            vars(self)[name] = value

    def __mro_entries__(self, _: object) -> tuple[type]:
        return (self._local,)


class Instance:
    """Its methods are Functions. The constructor runs on this machine only if the instance is used here."""

    __slots__ = ("_checks", "_kind", "_local", "_pool")  # an attribute that is set here would not reach the workers

    def __init__(self, kind: type, given: inspect.BoundArguments, pool: Pool):
        self._kind = kind
        self._local = functools.cache(lambda: self._construct(given))
        self._pool = pool
        self._checks = {
            f"{kind.__name__}'s argument {name}": watch_value(one, self._local.cache_info)
            for name, one in given.arguments.items()
        }

    def _construct(self, given: inspect.BoundArguments) -> object:
        local = self._kind(*given.args, **given.kwargs)
        self._checks[f"an instance of {self._kind.__name__}"] = watch_value(local, self._local.cache_info)
        return local

    def _warn_of_changes(self) -> None:
        for subject, is_unchanged in list(self._checks.items()):
            if not is_unchanged():
                self._checks.pop(subject, None)
                warn(f"workers run the constructor as it was called, so they miss any changes to {subject}")

    def __getattr__(self, name: str) -> Any:
        if name.startswith(("__", "_ipython_", "_repr_")):  # a notebook's probes must not load a model
            raise AttributeError(name)
        if name in REMOTE_METHODS and not hasattr(self._kind, name):
            return getattr(self._method("__call__"), name)
        return self._method(name) if callable(getattr(self._kind, name, None)) else getattr(self._local(), name)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._method("__call__")(*args, **kwargs)

    def _method(self, name: str) -> Function[..., Any]:
        member = inspect.getattr_static(self._kind, name)
        bound = (
            member.__get__(self, self._kind)
            if isinstance(member, staticmethod | classmethod)
            else MethodType(member, self)
        )

        @functools.wraps(bound, updated=())
        def call(*args: Any, **kwargs: Any) -> Any:
            return getattr(self._local(), name)(*args, **kwargs)

        call.__signature__ = signature_of(bound, follows_wrappers=False)  # type: ignore[attr-defined]
        return Function(call, self._pool, name, self)
