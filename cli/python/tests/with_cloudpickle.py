"""The library as Ray and Dask would build it: cloudpickle sends each call to another process in the same directory."""

import asyncio
import atexit
import contextlib
import functools
import inspect
import io
import itertools
import pickle
import subprocess
import sys
from typing import Any

import cloudpickle  # type: ignore[import-untyped,import-not-found,unused-ignore]


@functools.cache
def worker() -> Any:
    process = subprocess.Popen(
        [sys.executable, "-c", "import joule; joule.serve()"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    atexit.register(process.communicate)
    return process


async def items_of(generator: Any) -> list[Any]:
    return [item async for item in generator]


def answer(request: bytes) -> Any:
    function, args, kwargs = pickle.loads(request)
    result = function(*args, **kwargs)
    if inspect.isasyncgen(result):
        return iter(asyncio.run(items_of(result)))
    if inspect.isgenerator(result):
        return iter(list(result))
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def serve() -> None:
    while sys.stdin.buffer.peek(1):  # type: ignore[attr-defined,union-attr,unused-ignore]
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            try:
                outcome = cloudpickle.dumps((answer(pickle.load(sys.stdin.buffer)), None))
            except Exception as error:
                outcome = cloudpickle.dumps((None, error))
        pickle.dump((outcome, printed.getvalue()), sys.stdout.buffer)
        sys.stdout.flush()


class Function:
    def __init__(self, local: Any):
        self.local = local
        self.__name__ = getattr(local, "__name__", "")

    def __get__(self, instance: object, owner: type) -> "Function":
        return Function(functools.partial(self.local, instance))

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.local(*args, **kwargs)

    def remote(self, *args: Any, **kwargs: Any) -> Any:
        pickle.dump(cloudpickle.dumps((self.local, args, kwargs)), worker().stdin)
        worker().stdin.flush()
        outcome, printed = pickle.load(worker().stdout)
        print(printed, end="")
        result, error = pickle.loads(outcome)
        if error:
            raise error
        return result

    async def remote_async(self, *args: Any, **kwargs: Any) -> Any:
        return self.remote(*args, **kwargs)

    def map(self, *iterables: Any, **_: Any) -> Any:
        return self.starmap(zip(*iterables, strict=True))

    def starmap(self, rows: Any) -> Any:
        return iter(list(itertools.starmap(self.remote, rows)))


def function(**_: Any) -> type[Function]:
    return Function


def cls(**_: Any) -> Any:
    def decorate(kind: type) -> type:
        for name, member in inspect.getmembers(kind, inspect.isfunction):
            if not name.startswith("_"):
                setattr(kind, name, Function(member))
        return kind

    return decorate
