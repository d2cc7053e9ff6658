"""Builds the embedded model and the common start of self-play anew, and packs them for the package.

    python scripts/ship_models.py

Run it after a change of what they follow from (`symphony_fl/toy/warm_start.py`, a skill's questions, the
bootstrap); `tests/toy/test_shipped.py` fails until then. It takes two minutes on one core. The build is the
same on one machine to the last bit. Another processor may round differently: then all figures of the documentation
shift a little, so commit what it writes only when there is a reason.
"""

from __future__ import annotations

import os
import tempfile

from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.prebuild import build
from symphony_fl.learning.model.model_cache import models_folder, pack
from symphony_fl.toy.plugin import SHIPPED


def main() -> None:
    """Replace all of `SHIPPED`."""
    for old in SHIPPED.glob("*.json"):
        old.unlink()  # otherwise it would be unpacked in place of a build
    SHIPPED.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as cache:
        os.environ["SYMPHONY_CACHE"] = cache
        build(load_recipe("default").to_json())
        for folder in sorted(path for path in models_folder().iterdir() if path.is_dir()):
            packed = SHIPPED / f"{folder.name}.json"
            packed.write_text(pack(folder), "ascii")
            print(f"{packed.stat().st_size:>9,} B  {packed}")


if __name__ == "__main__":
    main()
