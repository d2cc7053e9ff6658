"""A wheel of the running installation (PEP 427), which needs neither a checkout nor a build backend."""

from __future__ import annotations

import base64
import csv
import hashlib
import io
import tomllib
import zipfile
from functools import cache
from importlib.metadata import distribution
from pathlib import Path

_PROJECT = "extra_metadata/pyproject.toml"
_METADATA = ("METADATA", "WHEEL", "entry_points.txt", "licenses/LICENSE", _PROJECT)


def _is_package_file(path: Path) -> bool:
    """Return whether a relative path is safe to pack. In a checkout, users work among the examples and recipes."""
    if path.parts[0] == "recipes":
        return path.suffix == ".yaml"
    return not path.is_relative_to("symphony_fl/examples/data")


@cache
def pack_wheel() -> tuple[str, bytes]:
    """Return the file name and content of a wheel with the imported packages and the installed metadata."""
    installed = distribution("symphony-fl")
    root = Path(__file__).parents[2]
    stem = f"symphony_fl-{installed.version}"
    metadata = {name: text for name in _METADATA if (text := installed.read_text(name))}
    project = tomllib.loads(metadata.get(_PROJECT) or (root / "pyproject.toml").read_text(encoding="utf-8"))
    files = {
        path.as_posix(): (root / path).read_bytes()
        for package in project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
        for path in sorted(file.relative_to(root) for file in (root / package).rglob("*") if file.is_file())
        if not any(part.startswith((".", "__pycache__")) for part in path.parts) and _is_package_file(path)
    } | {f"{stem}.dist-info/{name}": text.encode() for name, text in metadata.items()}
    content = io.BytesIO()
    record = io.StringIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, data in files.items():
            digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
            csv.writer(record).writerow([name, f"sha256={digest}", len(data)])
            archive.writestr(name, data, zipfile.ZIP_DEFLATED, compresslevel=1)
        archive.writestr(f"{stem}.dist-info/RECORD", f"{record.getvalue()}{stem}.dist-info/RECORD,,\n")
    return f"{stem}-py3-none-any.whl", content.getvalue()
