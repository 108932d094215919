"""Calls that are runs: those of .spawn(), and those of .remote() that write a volume."""

from __future__ import annotations

import base64
import codecs
import contextlib
import json
import math
import tempfile
import time
import uuid
from collections.abc import Generator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from . import volumes
from ._cache import cache_dir
from ._calls import Call
from ._classes import loaded_classes
from ._errors import JouleError, RemoteError
from ._flags import Value, flags, items_of, login_of, only
from ._leaks import Variables
from ._options import MapOptions, RunOptions, StopOptions, WaitOptions
from ._output import harmless, show
from ._pool import Pool, Request
from ._program import Command, Json
from ._protocol import FAILURE, REQUEST_DIR, RESULT, RESULT_FILE, command_for
from ._results import Classes, error_of, record_in, result_of
from ._runs import ENDED, Run

if TYPE_CHECKING:
    from typing_extensions import Unpack

R = TypeVar("R")

INLINE_BYTES_MAX = 2000  # of arguments in the command. Larger ones get a volume
RESULT_BYTES_MAX = 1 << 30  # a host chooses its size
RESUME_HINT = "if it has saved to /checkpoint, with_options(resume={!r}).spawn() goes on from there with new code"


class CallOptions(MapOptions, total=False):
    """Extra options for spawned calls, and for calls that write a volume."""

    name: Value
    label: Value
    checkpoint_every: Value
    resume: str | None


class FunctionCall(Run, Generic[R]):
    """The run of a spawned call."""

    def __init__(self, name: str, options: Mapping[str, object], classes: Classes | None = None):
        super().__init__(name, options)
        self._classes = classes or {}

    def get(self, timeout: float | None = None) -> R:
        """Wait, and return the result or raise the exception. Neither Ctrl-C nor a timeout ends the call."""
        record = self._fetch(timeout)
        return cast(R, result_of(record, self._classes))

    def cancel(self) -> None:
        """Stop the call, unless it has ended."""
        if self.state not in ENDED:
            self.stop()

    def _fetch(self, timeout: float | None = None) -> Json:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        is_waiting = False
        with tempfile.TemporaryDirectory(dir=cache_dir()) as directory:
            words = ["wait", f"--function={self._id}", f"--out={directory}", *flags(self._login, WaitOptions)]
            with Command(words, [self.name]) as command:
                for event in command.events():  # there is one at least every second
                    if "facts" in event:
                        self._classes = {**loaded_classes(json.loads(event["facts"])["classes"]), **self._classes}
                        is_waiting = not event["has_ended"]
                    if event["event"] == "result":
                        self._record, is_waiting = event["value"]["runs"][0], False
                    if is_waiting and time.monotonic() >= deadline:
                        raise TimeoutError(f"{self.name} hasn't ended within {timeout} s, and goes on")
            record = record_of(self.record, read_result(Path(directory, RESULT_FILE)))
        if "error" not in record:
            return record
        error = error_of(record, self._classes)
        error.run = self
        if self.cause == "time_limit":
            error.code = "time_limit"
        error.hints.append(RESUME_HINT.format(self.name))
        error._message = f"{str(error).rstrip()}\nhint: {error.hints[-1]}"  # not in the function's traceback
        raise error


def call(name: str, **options: Unpack[StopOptions]) -> FunctionCall[Any]:
    """Return the newest spawned call with a name, on any machine with your login."""
    found: FunctionCall[Any] = FunctionCall(name, options)
    found._id = found.record["id"]  # a later call may take the name
    return found


def read_result(file: Path) -> bytes:
    if not file.is_file():
        return b""
    if file.stat().st_size > RESULT_BYTES_MAX:
        raise RemoteError(f"the result has more than 1 GiB: wait(outputs=DIR) fetches its JSON as {RESULT_FILE}")
    return file.read_bytes()


def record_of(run: Json, line: bytes) -> Json:
    """Return an ended run's outcome as a call's record. `line` counts only if it agrees with how the run has ended."""
    name, detail = run["name"], run["detail"]
    if run["state"] == "stopped":
        retry = "retry(budget=…)" if run["cause"] == "budget" else "retry()"
        hints = [f"{retry} resumes it", RESUME_HINT.format(name)]
        raise JouleError(f"{name} didn't finish: {detail}", "stopped", hints)
    record: Json = {"error": f"{name} has no result: {detail or run['state']}"}
    if run["state"] == "succeeded" and line.startswith(RESULT):
        record = record_in(b'{"output": %s}' % line[1:])
    elif run["state"] == "failed" and run["cause"] == "exited" and line.startswith(FAILURE):
        record |= record_in(line[1:])
    elif run["cause"] == "out_of_memory":
        record["exception"] = {"classes": ["builtins:MemoryError"]}
    host = run["attempts"][-1]["host"] if run["attempts"] else None
    if "error" in record:
        return {"error": str(record["error"]), "exception": record.get("exception"), "host": host}
    return {"output": record["output"], "host": host}


def refuse_resume(options: Mapping[str, object]) -> None:
    if options.get("resume") is not None:
        raise ValueError("resume: only .spawn() and .remote() can go on from a checkpoint")


def writes_volume(options: Mapping[str, object]) -> bool:
    if options.get("resume") is not None:  # its /checkpoint is a volume
        return True
    return any(not str(mount).endswith((":ro", ":in")) for mount in items_of("volume", options.get("volume")))


class Submission:
    """The `joule run` of one call."""

    def __init__(self, pool: Pool, request: Request, **defaults: object):
        options = {**defaults, **pool.environment.options}
        if options.get("check"):
            raise ValueError("check: a call that is spawned or writes a volume runs on one host, and can't be checked")
        if not isinstance(options.get("resume"), str | None):
            raise TypeError(f"resume: must be a call's name, such as failed.name (got {options['resume']!r:.60})")
        Variables(options).refuse_secrets(request.line, "an argument")
        bundle = pool.bundle(options, request.definitions)
        bundle.aliases.check(request.objects)
        facts = {
            "classes": sorted(bundle.classes),
            "retries": retries_of(options),
            "is_attached": not options.get("detach"),
            "resume": options.get("resume"),
        }
        options = only(pool.task_options(bundle, options, is_run=True), RunOptions)
        self._arguments = [pool.environment.image, *command_for("_once")]
        if len(request.line) <= INLINE_BYTES_MAX:
            self._arguments.append(request.line)
        else:
            options["volume"] = [*items_of("volume", options["volume"]), upload_request(request, options)]
        self._words = ["run", f"--function={json.dumps(facts)}", *flags(options, RunOptions)]
        self.call: FunctionCall[Any] = FunctionCall("", options, bundle.classes)

    def events(self) -> Generator[Json, None, None]:
        """Run the command. If it is attached, closing the iterator stops the run."""
        with Command(self._words, self._arguments, clean=harmless) as command:
            command.end_input()
            for event in command.events():
                if event["event"] == "submitted":
                    self.call.name = event["job"]
                self.call._id = event.get("run_id", self.call._id)
                yield event


def retries_of(options: Mapping[str, object]) -> int:
    text = str(options.get("retries") or 0)
    if not text.isdecimal() or int(text) > 100:
        raise ValueError(f"retries: must be a number from 0 to 100 (got {text!r:.60})")
    return int(text)


def upload_request(request: Request, options: Mapping[str, object]) -> str:
    name = f"in.python-call-{uuid.uuid4().hex[:12]}"
    with tempfile.TemporaryDirectory(dir=cache_dir()) as directory:
        Path(directory, "request").write_text(request.line)
        volumes.put(name, directory, **login_of(options))
    return f"{name}:{REQUEST_DIR}:ro"


def spawn(pool: Pool, request: Request) -> FunctionCall[Any]:
    submission = Submission(pool, request, detach=True)
    list(submission.events())
    return submission.call


class AttachedCall(Call):
    """A call of .remote() as an attached run, which shows its output and ends with its caller."""

    _pool: Pool

    def _read(self, takes_items: bool) -> Json:
        submission = Submission(self._pool, self._request, time_limit="10m")
        try:
            self._follow(submission)
        except JouleError as error:
            error.run = submission.call if submission.call.name else None
            if self._is_closed or not error.run:
                raise
            show(f"joule: {error}\n")  # the run's record decides what is raised
        self._classes = submission.call._classes
        return submission.call._fetch()

    def _follow(self, submission: Submission) -> None:
        decoder = codecs.getincrementaldecoder("utf-8")("replace")
        with contextlib.closing(submission.events()) as events:
            for event in events:  # there is one at least every second
                if self._is_closed:
                    raise JouleError("the call was cancelled", "stopped")
                if event["event"] == "output":
                    show(harmless(decoder.decode(base64.b64decode(event["base64"]))), "stdout")
