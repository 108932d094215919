"""Runs the cells of main.py in a real Jupyter kernel, and passes on what they print."""

import sys
from pathlib import Path
from typing import Any

from jupyter_client.manager import start_new_kernel


def show(message: Any) -> None:
    if message["msg_type"] == "stream":
        getattr(sys, message["content"]["name"]).write(message["content"]["text"])
    if message["msg_type"] == "error":
        print(message["content"]["ename"], message["content"]["evalue"], sep=": ", file=sys.stderr)


with open(Path.cwd().with_suffix(".log"), "w") as log:
    kernel, client = start_new_kernel(stdout=log, stderr=log)
try:
    cells = Path("main.py").read_text().split("# %%")
    replies = (client.execute_interactive(cell, output_hook=show) for cell in cells)
    has_worked = all(reply["content"]["status"] == "ok" for reply in replies)
finally:
    client.stop_channels()
    kernel.shutdown_kernel()
sys.exit(0 if has_worked else 1)
