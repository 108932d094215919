"""Shows the library's messages, and what workers print."""

import contextlib
import functools
import json
import re
import sys
from typing import Any

from ._protocol import READY

# Colours, and the cursor movements of progress bars.
DECORATION = re.compile(r"\x1b\[[0-9;]*[mAK]|\x1b\[\?25[hl]|\x08")
CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")
WARNING = "joule: warning: "
END_POSITION = 3  # of the line in the stream "joule" that says how a task ended


def show(text: str, stream: str = "stderr") -> None:
    """Write to sys.stdout or sys.stderr, which a notebook shows, unlike the process's own streams."""
    file = sys.stdout if stream == "stdout" else sys.stderr
    encoding = getattr(file, "encoding", None) or "utf-8"
    with contextlib.suppress(OSError, ValueError):  # a closed stream must not block the command
        print(text.encode(encoding, "replace").decode(encoding), end="", file=file, flush=True)


@functools.lru_cache(maxsize=1000)
def warn(text: str, _version: object = None) -> None:
    """Say something once for each version of its subject. It is no Python warning, since programs turn those off."""
    show(f"{WARNING}{harmless(text)}\n")


def harmless(text: str) -> str:
    """Keep a host's text from commanding the terminal. Carriage returns stay, for progress bars."""
    return CONTROL.sub("?", DECORATION.sub("", text))


def read_note(line: str | bytes) -> dict[str, Any]:
    """Return a call's note, after showing the output in it."""
    try:
        note = dict(json.loads(line))
    except (ValueError, TypeError, RecursionError):
        return {"unreadable": True}
    for stream in note.keys() & {"stdout", "stderr"}:
        show_output(str(note[stream]), stream)
    return note


def show_output(text: str, stream: str) -> None:
    """Show a warning once, however many workers give it."""
    for warning in re.findall(f"(?m)^{WARNING}(.*)\n", text):
        warn(warning)
    show(harmless(re.sub(f"(?m)^{WARNING}.*\n", "", text)), stream)


class WorkerLog:
    """Shows the part of the workers' log that calls don't deliver: their start, or everything if they are checked."""

    def __init__(self, is_checked: bool):
        self._is_checked = is_checked
        self._ready: set[int] = set()
        self.last_end = ""
        """How the latest worker ended."""

    def show(self, lines: list[dict[str, Any]]) -> None:
        for line in lines:
            lease, stream, text = line["lease_id"], line["stream"], line.get("text", "")
            if stream == "joule":
                if line.get("position") == END_POSITION:
                    self.last_end = text
            elif text.endswith(READY):
                self._ready.add(lease)
            elif self._is_checked or (stream == "stderr" and lease not in self._ready):
                if line.get("after_gap"):
                    show("joule: lines were left out here\n")
                show_output(text + "\n", stream)
