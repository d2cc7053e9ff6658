#!/usr/bin/env bash
# Install Chromium for the console's browser tests, unless a browser is on PATH.
set -euo pipefail
for browser in chromium google-chrome; do
  if command -v "$browser" >/dev/null; then exit 0; fi
done
if ! command -v apt-get >/dev/null; then
  echo "The browser tests need Chromium. Install it and put it on PATH." >&2
  exit 1
fi
sudo=
if [ "$(id -u)" != 0 ]; then sudo=sudo; fi
$sudo apt-get update --quiet
$sudo env DEBIAN_FRONTEND=noninteractive apt-get install --quiet --yes --no-install-recommends chromium
