"""The browser for tests of the console."""

import shutil

import pytest

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
PATIENCE = 120_000  # milliseconds, on busy machines
needs_browser = pytest.mark.skipif(CHROMIUM is None, reason="no Chromium here")
