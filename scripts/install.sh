#!/usr/bin/env bash
# Install this checkout into a virtual environment with uv.
#   bash scripts/install.sh VENV [EXTRAS]
# PYTHON names the interpreter. TORCH holds pip arguments for another torch build; an installed torch is kept.
set -euo pipefail
venv=$1
extras=${2:+[$2]}
root=$(cd "$(dirname "$0")/.." && pwd)
torch=torch==2.16.0

run_pip() { "$venv/bin/python" -m pip --disable-pip-version-check "$@"; }
install() { "$venv/bin/uv" pip install --python "$venv/bin/python" "$@"; }

install_torch() {
  if [ -n "${TORCH:-}" ]; then
    # shellcheck disable=SC2086  # may hold options such as --index-url
    run_pip install --no-compile $TORCH
  elif [ "$(uname)" != Linux ] || nvidia-smi >/dev/null 2>&1; then
    install "$torch"
  # uv does not read pip's configuration, which may offer the CPU build from a mirror or a wheel directory.
  elif run_pip download --no-deps --dest "$venv/wheels" "$torch+cpu" >/dev/null 2>&1; then
    install "$venv"/wheels/torch-*.whl
    rm -r "$venv/wheels"
  elif ! install --torch-backend cpu "$torch"; then
    echo "The CPU build of torch is unavailable. Installing the default build, which is several GB larger."
    install "$torch"
  fi
}

version=$(cat "$root/.python-version")
has_version() { [ "$("$1" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null)" = "$version" ]; }

if [ ! -x "$venv/bin/python" ]; then
  python=${PYTHON:-python$version}
  if ! has_version "$python"; then
    echo "Python $version is required, and $python is missing or has another version. Name it: make PYTHON=/path/to/python$version" >&2
    exit 1
  fi
  echo "Creating $venv with $python"
  "$python" -m venv "$venv"
elif ! has_version "$venv/bin/python"; then
  echo "$venv does not use Python $version. Run make clean, and try again." >&2
  exit 1
fi
[ -x "$venv/bin/uv" ] || run_pip install --quiet "uv>=0.9,<1"

index=${PIP_INDEX_URL:-$(run_pip config list | sed -n "s/^global.index-url='\(.*\)'$/\1/p")}
if [ -n "$index" ]; then export UV_DEFAULT_INDEX=${UV_DEFAULT_INDEX:-$index}; fi

# torch comes first, so that no other package selects its build.
if ! "$venv/bin/uv" pip show --quiet --python "$venv/bin/python" torch; then
  echo "Installing torch"
  install_torch
fi
echo "Installing symphony-fl$extras"
install --editable "$root$extras"
