"""Files that others read at the repository's root agree with the project."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest
import yaml
from sqlalchemy import make_url

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def test_the_citation_names_this_version() -> None:
    cited = yaml.safe_load((ROOT / "CITATION.cff").read_text())
    assert cited["version"] == PROJECT["version"] and cited["license"] == PROJECT["license"]
    assert all(
        author["family-names"] in (ROOT / "README.md").read_text()
        for author in cited["references"][0]["authors"]
    )


def test_the_workflow_runs_what_continuous_integration_runs_anywhere() -> None:
    jobs = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]
    assert [step["run"] for step in jobs["test"]["steps"] if "run" in step] == ["bash .ci/run"]
    known = {item.rpartition(" ")[2] for item in PROJECT["classifiers"]}
    assert (ROOT / ".python-version").read_text().strip() in known
    assert jobs["test"]["steps"][1]["with"]["python-version-file"].endswith("/.python-version")


def test_the_image_makes_what_the_makefile_makes() -> None:
    image, makefile = (ROOT / "Dockerfile").read_text(), (ROOT / "Makefile").read_text()
    assert re.search(r"^install: ", makefile, re.M) and 'make TORCH="$TORCH" install' in image
    assert 'CMD ["make", "run"]' in image and re.search(r"^run: ", makefile, re.M)


def test_the_tracking_server_installs_the_driver_that_its_uri_selects() -> None:
    server = yaml.safe_load((ROOT / "mlflow/compose.yaml").read_text())["services"]["server"]
    assert all(port.startswith("${MLFLOW_ADDRESS:-127.0.0.1}:") for port in server["ports"])
    url = make_url(re.search(r"--backend-store-uri (\S+)", server["command"][-1])[1])
    assert "+" in url.drivername, "the default driver depends on SQLAlchemy's version"
    assert f"{url.get_dialect().driver}-binary" in server["build"]["dockerfile_inline"].split()


@pytest.mark.parametrize("file", sorted(ROOT.glob("deploy/*.Dockerfile")), ids=lambda file: file.stem)
def test_an_image_downloads_models_into_its_volume(file: Path) -> None:
    volume = re.search(r"^VOLUME (\S+)", file.read_text(), re.M)[1]
    assert re.search(rf"^ENV .*HF_HOME={volume}/", file.read_text(), re.M)


def test_the_service_downloads_models_where_it_may_write() -> None:
    unit = (ROOT / "deploy/symphony-agent.service").read_text()
    assert f"HF_HOME=/var/lib/{re.search(r'StateDirectory=(.+)', unit)[1]}/" in unit
