"""Stands in for the joule program and its cluster. It runs the real worker on this machine, in a clean environment."""

import contextlib
import http.client
import json
import os
import select
import shutil
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from signer import MODULUS, signature

sys.set_int_max_str_digits(0)  # the real program passes any number on
STORE = Path(os.environ["XDG_CACHE_HOME"])
WORKER = """
import sys
from joule._supervisor import Supervisor
server = Supervisor(("127.0.0.1", 0), sys.argv[1])
with open(int(sys.argv[2]), "w") as pipe:
    print(server.server_port, file=pipe)
server.serve_forever()
"""


def flag(name: str) -> list[str]:
    return [word.partition("=")[2] for word in sys.argv if word.startswith(f"--{name}=")]


def emit(event: str, **fields: object) -> None:
    print(json.dumps({"event": event, **fields}), flush=True)


def start_worker(stack: contextlib.ExitStack) -> int:
    env = {"PATH": os.environ["PATH"], "JOULE_FUNCTION_CONCURRENCY": flag("concurrency")[0], "HOME": str(STORE)}
    env["JOULE_FUNCTION_SIGNER"] = f"{MODULUS:x}"
    env |= dict(text.split("=", 1) for text in flag("env"))
    env |= {name.partition("=")[0]: "the stored secret" for name in flag("secret")}
    directory = STORE / flag("volume")[-1].partition("@")[2].partition(":")[0]
    ours, theirs = os.pipe()
    log = stack.enter_context((STORE / "log").open("a"))
    command = [os.environ.get("WORKER_PYTHON", sys.executable), "-c", WORKER, str(STORE / "host"), str(theirs)]
    worker = subprocess.Popen(command, cwd=directory, env=env, pass_fds=[theirs], stdout=log, stderr=log)
    stack.callback(worker.kill)
    os.close(theirs)
    return int(os.read(ours, 100))


def ask(port: int, request: bytes, noted: Callable[[bytes], object], caller: list[socket.socket]) -> dict[str, Any]:
    limit = float((flag("time-limit") or ["60s"])[0][:-1])
    while True:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            headers = {"Joule-Signature": signature(request.strip())} if request.startswith(b"pickle:") else {}
            connection.request("POST", "/", request.strip(), headers)
            if select.select([connection.sock, *caller], [], [], limit)[0] != [connection.sock]:
                return {"error": "no result within the time limit"}
            response = connection.getresponse()
            if response.headers["Content-Type"] == "application/json":
                return {"output": json.load(response)}
            for line in response if response.status != 429 else []:
                if not line.startswith(b"+"):
                    return {"output": json.loads(line[1:])} if line.startswith(b"=") else dict(json.loads(line[1:]))
                noted(line)
        time.sleep(0.05)


def serve_calls(port: int) -> None:
    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                self.rfile.readline()
                for request in self.rfile:
                    record = ask(port, request, self.wfile.write, [self.connection])
                    self.wfile.write(f"={json.dumps(record)}\n".encode())

    socketserver.TCPServer.request_queue_size = 1024
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    emit("function", port=server.server_address[1], key="key")
    sys.stdin.read()


def run_map(port: int) -> None:
    with open(flag("input")[0], "rb") as requests, open(flag("output")[0], "w") as output:
        for number, request in enumerate(requests, 1):
            record = {"line": number, **ask(port, request, lambda note: emit("function", note=note[1:].decode()), [])}
            emit("record", record=record)
            print(json.dumps(record), file=output)


if sys.argv[3:5] == ["volume", "list"]:
    emit("result", value={"volumes": [{"snapshots": []}]})
elif sys.argv[3] == "volume":
    snapshot = shutil.copytree(sys.argv[-1], tempfile.mkdtemp(prefix="sent-", dir=STORE), dirs_exist_ok=True)
    os.symlink(os.environ["LIBRARY_BYTECODE"], f"{snapshot}/joule/__pycache__")  # for a quicker start
    emit("result", value={"id": Path(snapshot).name, "content_hash": "", "supplier": ""})
elif sys.argv[3] == "map":
    with contextlib.ExitStack() as cleanups:
        (serve_calls if flag("function") == ["remote"] else run_map)(start_worker(cleanups))
else:
    os.execv(os.environ["REAL_PROGRAM"], ["joule", *sys.argv[1:]])
emit("end", exit_code=0)
