"""Collects the files that a function's workers get at /in."""

import ast
import base64
import codecs
import functools
import hashlib
import importlib.util
import inspect
import json
import os
import shutil
import sysconfig
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from ._program import call
from ._source import is_importable, module_for
from ._worker import SETTINGS_FILE

GENERATED_MODULE = "joule_function"
IGNORE_FILE = ".jouleignore"


class Bundle:
    """A function's module, the user's modules that it imports, its project directory, and this library."""

    def __init__(self, function: Any, project: Path | None, settings: Mapping[str, object]):
        self._files: dict[str, Path] = {}
        self._texts: dict[str, str] = {}
        if project is not None:
            self._files.update(project_files(project))
        self._files.update({f"joule/{path.name}": path for path in Path(__file__).parent.glob("*.py")})
        self._imported = {"joule", "__main__"}
        original = inspect.unwrap(function)
        if is_importable(original):
            module, name = original.__module__, original.__qualname__
            self._add_module(module.partition(".")[0])
        else:
            module, name = GENERATED_MODULE, original.__name__
            self._texts[f"{module}.py"] = module_for(function)
            for imported in imports_of(self._texts[f"{module}.py"]):
                self._add_module(imported)
        self._texts[SETTINGS_FILE] = json.dumps({**settings, "module": module, "name": name})
        if project is not None and (project / IGNORE_FILE).is_file():  # the upload applies it to imported modules
            needed = "".join(f"\n!/{own}" for own in ("joule", "joule/**", f"{GENERATED_MODULE}.py"))
            self._texts[IGNORE_FILE] = read_text(project / IGNORE_FILE) + needed

    def _add_module(self, name: str) -> None:
        """Add a top-level module or package and what it imports, unless it is installed."""
        if name in self._imported:
            return
        self._imported.add(name)
        for target, path in own_files_of(name):
            self._files[target] = path
            for imported in imports_of_file(path, version_of(path)):
                self._add_module(imported)

    def fingerprint(self) -> str:
        digests = {name: digest_of(path, version_of(path)) for name, path in self._files.items()}
        return hashlib.sha256(json.dumps([digests, self._texts], sort_keys=True).encode()).hexdigest()[:24]

    def write(self, directory: Path) -> None:
        for name, path in self._files.items():
            if name not in self._texts:  # writing to a link would change the user's file
                link_or_copy(path.resolve(), directory / name)
        for name, text in self._texts.items():
            (directory / name).write_text(text, encoding="utf-8")


def read_text(path: Path) -> str:
    data = path.read_bytes()
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


def link_or_copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(source, target)
    except OSError:  # as between file systems
        shutil.copy2(source, target)


def own_files_of(name: str) -> Iterator[tuple[str, Path]]:
    """Yield the Python files of a top-level module or package that is the user's own."""
    try:
        spec = importlib.util.find_spec(name)
    except ValueError:  # it was made at run time
        return
    if spec is None:
        return
    if spec.submodule_search_locations is None:
        if spec.origin and spec.origin.endswith(".py") and not is_installed(spec.origin):
            yield f"{name}.py", Path(spec.origin)
        return
    for location in spec.submodule_search_locations:
        if os.path.isdir(location) and not is_installed(location):
            yield from modules_below(name, Path(location))


def is_installed(location: str) -> bool:
    path = Path(location).resolve()
    in_stdlib = path.is_relative_to(Path(sysconfig.get_path("stdlib")).resolve())
    return in_stdlib or "site-packages" in path.parts or "dist-packages" in path.parts


def project_files(project: Path) -> dict[str, Path]:
    """Return the files that the joule program chooses."""
    os.scandir(project).close()  # raises the usual OSError for a wrong path
    names = os.fsdecode(base64.b64decode(call(["__project-files"], project)["names"]))
    return {name: project / name for name in names.split("\0") if name}


def modules_below(package: str, top: Path) -> Iterator[tuple[str, Path]]:
    """Yield a package's Python files, without hidden ones and those of virtual environments."""
    for path in top.glob("[!.]*"):
        if path.suffix == ".py" and path.is_file():
            yield f"{package}/{path.name}", path
        elif path.is_dir() and not path.is_symlink() and not is_generated(path):
            yield from modules_below(f"{package}/{path.name}", path)


def is_generated(directory: Path) -> bool:
    is_environment = (directory / "pyvenv.cfg").exists() or (directory / "conda-meta").exists()
    return is_environment or directory.name in ("__pycache__", "node_modules")


def imports_of(source: str | bytes) -> set[str]:
    """Return the top-level names that a module imports, also within its functions."""
    names: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        if isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
            names.add(node.module)
    return {name.partition(".")[0] for name in names}


def version_of(path: Path) -> tuple[int, int]:
    status = path.stat()
    return status.st_mtime_ns, status.st_size


@functools.cache
def imports_of_file(path: Path, _version: tuple[int, int]) -> set[str]:
    try:
        return imports_of(path.read_bytes())
    except SyntaxError:  # the worker reports it, if it imports this file
        return set()


@functools.cache
def digest_of(path: Path, _version: tuple[int, int]) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()
