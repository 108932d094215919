"""What the library and its workers agree on. docs/internals/functions.md describes a call."""

import json

CODE_DIR = "/in"
CACHE_DIR = "/joule-cache"
SETTINGS_FILE = "joule/function.json"
STATE_DIR = "joule/state"
GENERATED_MODULE = "joule_function"
REQUEST_DIR = "/joule-request"
RESULT_FILE = ".joule-result"

CONCURRENCY_VARIABLE = "JOULE_FUNCTION_CONCURRENCY"
"""The joule program sets it on each worker."""
FACTS_VARIABLE, PATH_VARIABLE, SECONDS_VARIABLE = "JOULE_FUNCTION", "JOULE_FUNCTION_PATH", "JOULE_FUNCTION_SECONDS"
SIGNER_VARIABLE = "JOULE_FUNCTION_SIGNER"
READY = "joule: the worker takes calls"
"""After this line, a worker's log repeats what its calls deliver."""

LINES_TYPE = "application/x-joule-lines"
NOTE, RESULT, FAILURE, OUTDATED = b"+", b"=", b"!", b"~"
PLAIN = b"?"
"""It begins a request in plain JSON on its way to an app's worker, and the line that refuses its arguments."""
PICKLED = "pickle:"
"""It begins a request that is a pickle in base64."""
LINE_BYTES = 64 << 20

# joule map keeps the first 8,000 bytes of an error, but a traceback's end matters most.
TRACEBACK_BYTES = 7900


def command_for(module: str) -> list[str]:
    return ["python3", "-c", f"import sys; sys.path[0] = {CODE_DIR!r}; from joule.{module} import main; main()"]


COMMAND = command_for("_supervisor")


def line_of(kind: bytes, value: object) -> bytes:
    return b"".join([kind, json.dumps(value).encode(), b"\n"])


def failure_line(text: str, **exception: object) -> bytes:
    tail = text.encode(errors="replace")[-TRACEBACK_BYTES:].decode(errors="ignore")
    return line_of(FAILURE, {"error": tail, "exception": exception})
