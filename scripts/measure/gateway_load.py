"""Load a gateway with simultaneous clients.

python -m scripts.measure.gateway_load --requesters 1000 --seconds 300 [--kill] [--json FILE]
"""

import argparse
import json
import tempfile
from pathlib import Path

from crowd import measured


def main() -> None:
    """Run the load test and print its metrics."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requesters", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=300.0)
    parser.add_argument("--kill", action="store_true", help="Kill and restart the gateway under load.")
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        metrics = measured(Path(folder) / "run", options.requesters, options.seconds, options.kill)
    print(json.dumps(metrics, indent=1))
    if options.json:
        options.json.write_text(json.dumps(metrics))


if __name__ == "__main__":
    main()
