#!/usr/bin/env bash
# Install this checkout into a virtual environment with uv.
#   bash scripts/install.sh VENV [EXTRAS]
# PYTHON names the interpreter. TORCH holds pip arguments for another torch build; an installed torch is kept.
set -euo pipefail
venv=$1
extras=${2:+[$2]}
root=$(cd "$(dirname "$0")/.." && pwd)
torch=torch==2.13.0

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

# By default pyenv builds Python without profile-guided optimization, which slows the tests. For them, prefer the
# distribution's build of the same minor version, if it can create virtual environments.
choose_python() {
  local describe='import ensurepip, sys; print(sys.version_info[:2])'
  local is_unoptimized='import sys, sysconfig
sys.exit("--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "") or "pyenv" not in sys.base_prefix)'
  if [ "$extras" = "[dev]" ] && [ "$(uname)" = Linux ] && python3 -c "$is_unoptimized" &&
    [ "$(/usr/bin/python3 -c "$describe" 2>/dev/null)" = "$(python3 -c "$describe")" ]; then
    echo /usr/bin/python3
  else
    echo python3
  fi
}

if [ ! -x "$venv/bin/python" ]; then
  python=${PYTHON:-$(choose_python)}
  echo "Creating $venv with $python"
  "$python" - <<'CHECK'
import sys
if not (3, 11) <= sys.version_info[:2] <= (3, 13):
    sys.exit("Python %d.%d is not supported. Use 3.11, 3.12 or 3.13: make PYTHON=python3.12" % sys.version_info[:2])
CHECK
  "$python" -m venv "$venv"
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
