"""What the library means, without workers: f.remote(x) is f(x)."""

import asyncio
import functools
import inspect
import itertools
from concurrent.futures import ThreadPoolExecutor
from typing import Any

LOOP = asyncio.new_event_loop()
THREAD = ThreadPoolExecutor(1)  # a notebook's own loop is running


class Function:
    def __init__(self, local: Any):
        self.local = local

    def __get__(self, instance: object, owner: type) -> "Function":
        return Function(functools.partial(self.local, instance))

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.local(*args, **kwargs)

    def remote(self, *args: Any, **kwargs: Any) -> Any:
        result = self.local(*args, **kwargs)
        return THREAD.submit(LOOP.run_until_complete, result).result() if inspect.iscoroutine(result) else result

    async def remote_async(self, *args: Any, **kwargs: Any) -> Any:
        result = self.local(*args, **kwargs)
        return await result if inspect.iscoroutine(result) else result

    def map(self, *iterables: Any, **_: Any) -> Any:
        return self.starmap(zip(*iterables, strict=True))

    def starmap(self, rows: Any) -> Any:
        return iter(list(itertools.starmap(self.remote, rows)))


def function(**_: Any) -> type[Function]:
    return Function


def cls(**_: Any) -> Any:
    def decorate(kind: type) -> type:
        for name, member in inspect.getmembers(kind, inspect.isfunction):
            if name != "__init__":
                setattr(kind, name, Function(member))
        return kind

    return decorate
