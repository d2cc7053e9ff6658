"""Data written by each release's own code; see stored/write_fixtures.py."""

import tarfile
from pathlib import Path

import pytest

from symphony_fl.learning.model.model_cache import models_folder

STORED = Path(__file__).parent / "stored"


@pytest.fixture
def unpack(tmp_path, monkeypatch):
    """Return a function that extracts a file or directory of a release and returns its path."""

    def extract(release, name):
        root = tmp_path / release
        (root / "symphony").mkdir(parents=True, exist_ok=True)
        monkeypatch.setenv("SYMPHONY_HOME", str(root / "symphony"))
        with tarfile.open(STORED / f"data-{release}.tar.xz") as archive:
            for entry in archive:
                file = root / entry.name
                if file.is_relative_to(root / name):
                    data = archive.extractfile(entry).read()
                    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
                    file.write_bytes(
                        data.replace(b"@ROOT@", bytes(root)).replace(
                            b"@CACHE@", bytes(models_folder().parent)
                        )
                    )
                    file.chmod(0o600)
        for folder in root.glob("**/"):
            folder.chmod(0o700)
        # The archive has no MLflow store, so the spool is delivered again from its start.
        if (state := root / name / "tracking.json").is_file():
            state.write_text('{"delivered": 0, "state": {}}')
        return root / name

    return extract
