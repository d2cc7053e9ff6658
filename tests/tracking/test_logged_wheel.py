"""The wheel in a logged model holds the package, and none of the files that a user keeps in a checkout."""

import io
import zipfile

from symphony_fl.tracking import wheel


def test_files_among_the_examples_and_recipes_stay_local(tmp_path, monkeypatch):
    packed = {"symphony_fl/api.py", "symphony_fl/reports/templates/run.html", "recipes/default.yaml"}
    for name in (*packed, "symphony_fl/examples/data/labelled.csv", "recipes/patients.csv"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    monkeypatch.setattr(wheel, "__file__", str(tmp_path / "symphony_fl/tracking/wheel.py"))
    names = zipfile.ZipFile(io.BytesIO(wheel.pack_wheel.__wrapped__()[1])).namelist()
    assert {name for name in names if ".dist-info" not in name} == packed
