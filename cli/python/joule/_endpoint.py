"""The HTTP server of a deployed function. It takes plain JSON at /, and the library's calls at a secret path."""

import hmac
import json
import os
import socket
import sys
from http import HTTPStatus

from . import _protocol as protocol
from ._protocol import FAILURE, LINE_BYTES, PLAIN, RESULT
from ._supervisor import OUTPUT_SECONDS, Child, Handler, Supervisor, ends_by_itself, read_line, readable, send_request

USAGE = "POST a JSON object with the function's arguments to /"
TOO_LATE = "no result within the time limit of {:g} s"


class HTTPError(Exception):
    """Its arguments are a status and a text."""


class Endpoint(Handler):
    def do_POST(self) -> None:
        if hmac.compare_digest(self.path.encode(), os.environ[protocol.PATH_VARIABLE].encode()):
            super().do_POST()
        else:
            self._answer_plain()

    def time_limit(self) -> float:
        return float(os.environ[protocol.SECONDS_VARIABLE])

    def _run(self, child: Child, call: socket.socket, request: bytes) -> bytes:
        """The gateway enforces the time limit only for an app that requires a key."""
        try:
            return super()._run(child, call, request)
        except TimeoutError:
            return protocol.failure_line(TOO_LATE.format(self.time_limit()))

    def _finish(self, line: bytes) -> None:
        if line.startswith(FAILURE):
            print(json.loads(line[1:])["error"], file=sys.stderr, flush=True)
        super()._finish(line)

    def _answer_plain(self) -> None:
        """Strangers may call, so they get neither the function's output nor its traceback."""
        try:
            request = self._read_body()
            if self.path.partition("?")[0] != "/":
                raise HTTPError(HTTPStatus.NOT_FOUND, USAGE)
            if self.command != "POST":
                raise HTTPError(HTTPStatus.METHOD_NOT_ALLOWED, USAGE)
            if "?" in self.path:
                raise HTTPError(HTTPStatus.BAD_REQUEST, f"the URL must have no query: {USAGE}")
            status, body = HTTPStatus.OK, self._call(PLAIN + request)
        except HTTPError as error:
            status, body = error.args[0], json.dumps({"error": error.args[1]}).encode() + b"\n"
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Allow", "POST")
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    do_GET = do_HEAD = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = _answer_plain

    def _read_body(self) -> bytes:
        """The gateway has checked the request's form."""
        if not self.headers["Transfer-Encoding"]:
            return self._read_piece(int(self.headers["Content-Length"] or 0), LINE_BYTES)
        body = bytearray()
        while size := int(self.rfile.readline(100) or b"1", 16):  # without a line, the next read fails
            body += self._read_piece(size, LINE_BYTES - len(body))
            self.rfile.readline(100)
        while self.rfile.readline(1 << 16).strip():  # trailers
            pass
        return bytes(body)

    def _read_piece(self, size: int, room: int) -> bytes:
        if size > room:
            self.close_connection = True
            raise HTTPError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body must have at most {LINE_BYTES >> 20} MiB")
        piece = self.rfile.read(size)
        if len(piece) < size:
            raise ConnectionAbortedError
        return piece

    def _call(self, request: bytes) -> bytes:
        while True:
            child = self.server.child
            with self._begin_call(child) as call:
                if call:
                    line = self._run_plain(child, call, request)
                    break
            if readable([self.connection], OUTPUT_SECONDS):  # it waits for room, or for a new process
                raise ConnectionAbortedError
        if line.startswith(RESULT):
            return line[1:]
        if line.startswith(PLAIN):
            raise HTTPError(HTTPStatus.BAD_REQUEST, json.loads(line[1:]))
        is_exception = line.startswith(FAILURE)
        failure = json.loads((line if is_exception else child.explain_end())[1:])
        print(failure["error"], file=sys.stderr, flush=True)
        what = f"raised {failure['exception']['classes'][0].partition(':')[2]}" if is_exception else "crashed"
        raise HTTPError(HTTPStatus.INTERNAL_SERVER_ERROR, f"the function has {what}; the app's log says more")

    def _run_plain(self, child: Child, call: socket.socket, request: bytes) -> bytes:
        """A caller that hangs up doesn't end the call. Otherwise a caller could force the model to reload."""
        seconds = self.time_limit()
        is_stuck = False
        try:
            send_request(call, request)
            if readable([call], seconds):
                return read_line(call)
            is_stuck = not ends_by_itself(call)
            raise HTTPError(HTTPStatus.GATEWAY_TIMEOUT, TOO_LATE.format(seconds))
        finally:
            child.end_call(is_stuck)
            self.server.output.take()  # it is in the log, and no later call must deliver it


class AppSupervisor(Supervisor):
    worker_module = "_served"

    def server_bind(self) -> None:
        """An open port makes the task ready, so a version that has failed to start must not open it."""
        if not self.child.has_started:
            sys.exit(json.loads(self.child.explain_end()[1:])["error"])
        self.RequestHandlerClass = Endpoint
        super().server_bind()


def main() -> None:
    os.chdir(protocol.CODE_DIR)
    AppSupervisor(("", int(os.environ["PORT"])), protocol.CACHE_DIR).serve_forever()
