"""Runs: commands that run to their end on one host."""

from __future__ import annotations

import base64
import codecs
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from typing import TYPE_CHECKING

from ._errors import ConflictError, JouleError, NotFoundError
from ._flags import flags, login_of
from ._options import LogsOptions, RetryOptions, RunOptions, RunsOptions, StopOptions, WaitOptions
from ._program import Command, Json, call

if TYPE_CHECKING:
    from typing_extensions import Unpack

ENDED = ("succeeded", "failed", "stopped")


class Run:
    """A run. Until it has ended, each property asks the servers."""

    def __init__(self, name: str, options: Mapping[str, object], record: Json | None = None):
        self.name = name
        self.stdout: bytes | None = None
        """The command's output, with run(capture=True)."""
        self._login = login_of(options)
        self._record = record
        self._id = ""  # without it, the name means its newest run
        self._exit_code: int | None = None  # an attached run knows it before the servers do

    def __repr__(self) -> str:
        return f"<Run {self.name}>"

    @property
    def record(self) -> Json:
        """All fields of `joule runs --output json`."""
        if self._record is None or self._record["state"] not in ENDED:
            found = call(["runs", "--limit=100", *flags(self._login, RunsOptions)], self.name)["runs"]
            own = [run for run in found if run["name"] == self.name and self._id in ("", run["id"])]
            if not own:
                raise NotFoundError(f"no record of the run {self.name} was found", "not_found")
            self._record = own[0]
        return self._record

    @property
    def state(self) -> str:
        """One of waiting, running, succeeded, failed and stopped."""
        return str(self.record["state"])

    @property
    def cause(self) -> str:
        """Why it has ended, such as exited, out_of_memory or gpu_failed."""
        return str(self.record["cause"])

    @property
    def exit_code(self) -> int | None:
        """The command's exit code, or None if it hasn't ended by itself."""
        code: int | None = self.record["exit_code"] if self._exit_code is None else self._exit_code
        return code

    @property
    def cost(self) -> Decimal:
        """What it has cost so far, in USD."""
        return Decimal(self.record["charged_usd"])

    def wait(self, **options: Unpack[WaitOptions]) -> Run:
        """Wait for the end, fetch a detached run's outputs, and return this run. Ctrl-C doesn't stop the run."""
        self._check_name()
        ended = wait(self.name, **{**self._login, **options})
        self._record = next(run._record for run in ended if run.name == self.name)
        return self

    def retry(self, **options: Unpack[RetryOptions]) -> Run:
        """Start a failed or stopped run again, and return it."""
        self._check_name()
        retry(self.name, **{**self._login, **options})
        self._record = self._exit_code = None
        return self

    def stop(self) -> None:
        self._check_name()
        stop(self.name, **self._login)

    def _check_name(self) -> None:
        """Refuse a command that would act on a later run."""
        if self._id and Run(self.name, self._login).record["id"] != self._id:
            raise ConflictError(f"a later run has taken the name {self.name}", "conflict")

    def logs(self, **options: Unpack[LogsOptions]) -> Iterator[LogLine]:
        return logs(self.name, **{**self._login, **options})


@dataclass(frozen=True)
class LogLine:
    time: datetime
    host: str
    stream: str
    """One of stdout, stderr, and joule for a task's start, end and warnings."""
    text: str


def words_of(command: str | Sequence[str]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else list(command)


def run(
    image: str,
    command: str | Sequence[str] = (),
    *,
    stdin: str | bytes | None = None,
    capture: bool = False,
    **options: Unpack[RunOptions],
) -> Run:
    """Run a command, as `joule run` does. The command's own exit code raises no exception."""
    words = ["run", *flags(options, RunOptions)]
    if stdin is not None:
        words.append("--stdin")
    started = Run("", options)
    output = bytearray()
    decoder = codecs.getincrementaldecoder("utf-8")("replace")
    try:
        with Command(words, [image, *words_of(command)]) as process:
            process.feed(stdin.encode() if isinstance(stdin, str) else stdin or b"")
            for event in process.events():
                match event["event"]:
                    case "submitted":
                        started.name = event["job"]
                    case "output" if capture:
                        output += base64.b64decode(event["base64"])
                    case "output":
                        print(decoder.decode(base64.b64decode(event["base64"])), end="", flush=True)
                    case "end" if not options.get("detach"):
                        started._exit_code = event["exit_code"]
    except JouleError as error:
        error.run = started if started.name else None
        raise
    finally:
        started.stdout = bytes(output) if capture else None
    return started


def runs(name: str | None = None, **options: Unpack[RunsOptions]) -> list[Run]:
    """List all runs, or those with a name or label, newest first."""
    found = call(["runs", *flags(options, RunsOptions)], *([] if name is None else [name]))
    return [Run(record["name"], options, record) for record in found["runs"]]


def wait(name: str, **options: Unpack[WaitOptions]) -> list[Run]:
    """Wait until the runs with a name or label have ended, and return them, oldest first."""
    found = call(["wait", *flags(options, WaitOptions)], name)
    return [Run(record["name"], options, record) for record in found["runs"]]


def retry(name: str, **options: Unpack[RetryOptions]) -> list[Run]:
    """Start the failed and stopped runs with a name or label again."""
    return [Run(job, options) for job in call(["retry", *flags(options, RetryOptions)], name)["jobs"]]


def stop(name: str, **options: Unpack[StopOptions]) -> None:
    """Stop an app, a run, or all runs with a label."""
    call(["stop", *flags(options, StopOptions)], name)


def logs(name: str, **options: Unpack[LogsOptions]) -> Iterator[LogLine]:
    """Yield the log of an app or a detached run."""
    with Command(["logs", *flags(options, LogsOptions)], [name]) as process:
        for event in process.events():
            if event["event"] == "result":
                line = event["value"]
                time = datetime.fromtimestamp(line["unix_ms"] / 1000, timezone.utc)
                yield LogLine(time, line["host"], line["stream"], line["text"])
