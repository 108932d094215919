#!/usr/bin/env python3
"""wheel.py VERSION OS/ARCH PROGRAM DIR [NOTICES] packs cli/python and a joule program, and prints the wheel's path."""

import base64
import hashlib
import stat
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NAME = "joulecloud"  # "joule" is another project's name on PyPI

# The program is static, so one build serves every Linux. Go needs macOS 13.
PLATFORMS = {
    "linux/amd64": "manylinux2014_x86_64.musllinux_1_1_x86_64",
    "linux/arm64": "manylinux2014_aarch64.musllinux_1_1_aarch64",
    "darwin/amd64": "macosx_13_0_x86_64",
    "darwin/arm64": "macosx_13_0_arm64",
    "windows/amd64": "win_amd64",
    "windows/arm64": "win_arm64",
}

METADATA = """Metadata-Version: 2.4
Name: {name}
Version: {version}
Summary: Run commands, functions and apps on Joule
License-Expression: Apache-2.0
License-File: LICENSE
Requires-Python: >=3.10
"""

# uvx and pipx run the command that has the package's name.
ENTRY_POINTS = f"""[console_scripts]
joule = joule.__main__:main
{NAME} = joule.__main__:main
"""


def write_wheel(version: str, platform: str, program: Path, directory: Path, *notices: Path) -> Path:
    info = f"{NAME}-{version}.dist-info"
    package = ROOT / "cli/python/joule"
    program_name = "joule/bin/joule.exe" if platform.startswith("windows") else "joule/bin/joule"
    tags = "".join(f"Tag: py3-none-{tag}\n" for tag in PLATFORMS[platform].split("."))
    files = {f"joule/{path.name}": path.read_bytes() for path in [*sorted(package.glob("*.py")), package / "py.typed"]}
    files[program_name] = program.read_bytes()
    files[f"{info}/licenses/LICENSE"] = (ROOT / "LICENSE").read_bytes()
    files |= {f"{info}/licenses/{path.name}": path.read_bytes() for path in notices}
    notice_fields = "".join(f"License-File: {path.name}\n" for path in notices)
    files[f"{info}/METADATA"] = (METADATA.format(name=NAME, version=version) + notice_fields).encode()
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: wheel.py\nRoot-Is-Purelib: false\n{tags}".encode()
    files[f"{info}/entry_points.txt"] = ENTRY_POINTS.encode()
    record = "".join(f"{name},sha256={digest(data)},{len(data)}\n" for name, data in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    wheel = directory / f"{NAME}-{version}-py3-none-{PLATFORMS[platform]}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name)
            entry.create_system = 3  # Unix, so that the mode counts
            entry.external_attr = (stat.S_IFREG | (0o755 if name == program_name else 0o644)) << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return wheel


def digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")


if __name__ == "__main__":
    if len(sys.argv) < 5:
        sys.exit(__doc__)
    print(write_wheel(sys.argv[1], sys.argv[2], *map(Path, sys.argv[3:])))
