"""Prepares a worker's environment: the commands of setup=, and the packages of pip=."""

import collections
import contextlib
import hashlib
import importlib
import json
import os
import re
import site
import subprocess
import sys
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path


def run(command: Sequence[str], name: str) -> None:
    """Run a command, and pass its output on as it comes."""
    print(f"joule: {name}", file=sys.stderr)
    env = {"DEBIAN_FRONTEND": "noninteractive", **os.environ}
    process = subprocess.Popen(
        command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", start_new_session=True
    )
    last_lines: collections.deque[str] = collections.deque(maxlen=60)

    def copy() -> None:
        for line in process.stdout or ():
            last_lines.append(line)
            sys.stderr.write(line)

    copier = threading.Thread(target=copy, daemon=True)
    copier.start()
    code = process.wait()
    copier.join(1)  # a process in the background may keep the pipe open
    if copier.is_alive():  # such a server must outlive this process, which a crash or a time limit can end
        with contextlib.suppress(OSError):
            subprocess.Popen(["cat"], stdin=process.stdout, stdout=sys.stderr, start_new_session=True)
    if code != 0:
        raise RuntimeError(f"{name} failed with exit code {code}:\n{''.join(last_lines.copy())}")


def local_requirements(words: Iterable[str], directory: Path = Path(), depth: int = 10) -> list[Path]:
    """Return the files and directories that pip's arguments name, also through requirements files."""
    found = []
    for word in words:
        name = re.sub(r"^(--[\w-]+=|-[rcef])|\[.*\]$", "", word)
        if not re.search(r"[./]", name) or not os.path.exists(directory / name):
            continue
        path = Path(os.path.normpath(directory / name))
        found.append(path)
        if path.is_file() and path.suffix in (".txt", ".in", ".lock") and depth > 0:
            text = path.read_text("ascii", "ignore").replace("\0", "")  # which reads UTF-16 too
            inner = re.sub(r"#.*", "", text).split()
            for base in sorted({path.parent, Path()}):
                found += local_requirements(inner, base, depth - 1)
    return found


def install(requirements: list[str], cache: Path) -> None:
    """Put packages before the image's own ones. pip leaves out what the image has, such as torch."""
    import venv  # only workers need it

    sites = [path for path in [site.getusersitepackages(), *site.getsitepackages()] if os.path.isdir(path)]
    present = sorted(name for path in sites for name in os.listdir(path) if name != "__pycache__")
    key = hashlib.sha256(json.dumps([requirements, sys.version, present]).encode())
    for path in local_requirements(requirements):
        for file in filter(Path.is_file, [path, *sorted(path.rglob("*"))]):
            if file.suffix != ".pyc":
                key.update(os.fsencode(file) + file.read_bytes())
    environment = cache / key.hexdigest()[:16]
    packages = environment / f"lib/python{sys.version_info.major}.{sys.version_info.minor}/site-packages"
    if not (environment / "complete").exists():
        # pip removes nothing outside a virtual environment. The image's Python may be in another one.
        venv.create(environment, clear=True, symlinks=True)
        (packages / "image.pth").write_text("".join(f"import site; site.addsitedir({path!r})\n" for path in sites))
        quiet = ["--no-cache-dir", "--disable-pip-version-check", "--no-warn-script-location", "--no-input"]
        pip = [str(environment / "bin/python"), "-m", "pip", "install", *quiet]
        run([*pip, *requirements], f"pip install {' '.join(requirements)}")
        (environment / "complete").touch()
    sys.path.insert(1, str(packages))
    site.addsitedir(str(packages))
    importlib.invalidate_caches()
    prepend_path("PYTHONPATH", packages)
    prepend_path("PATH", environment / "bin")


def prepend_path(variable: str, directory: Path) -> None:
    """Let the function's subprocesses find what it finds."""
    os.environ[variable] = os.pathsep.join(filter(None, [str(directory), os.environ.get(variable)]))
