# Each target installs its own requirements. Only Python 3.14 is needed. To name it: make PYTHON=/path/to/python3.14 run
# Without a GPU, the CPU build of torch is installed. To choose a build: make TORCH="torch==2.16.0+cu132" run
export PYTHON TORCH
VENV := .venv
BIN := $(VENV)/bin
INSTALL := bash scripts/install.sh $(VENV)
RUNTIME := $(VENV)/.runtime
READY := $(VENV)/.ready
# One thread per agent and per test process; two under contention are several times slower.
export OMP_NUM_THREADS := 1
# Set in many containers. A run and the tests start many processes, and each would compile all it imports.
unexport PYTHONDONTWRITEBYTECODE
# Three workers keep two cores busy, because many tests wait for other processes.
WORKERS := 3
PYTEST := $(BIN)/python -m pytest -n $(WORKERS) --dist loadfile --no-loadscope-reorder --durations 20

.PHONY: install run demo test-programs test test-integration test-slow test-all style lint docs scorecard dashboard constraints audit clean

run: $(RUNTIME)  ## train four agents with the default recipe
	$(BIN)/symphony run default

install: $(RUNTIME)  ## install the symphony command into .venv

demo: $(VENV)/.extra-gateway  ## serve agents that learn from requests, with the web console
	$(BIN)/symphony demo --run-dir build/demo

test-programs:  ## install the programs that slow tests need
	bash scripts/install_chromium.sh
	bash scripts/install_postgres.sh

ifdef WITH_INTEGRATION
test: $(READY) test-programs  ## run the fast and integration tests in one session, as CI does
	$(PYTEST) -m "not slow or integration" --require-integration --record-durations build/durations.json
else
test: $(READY)  ## run the fast tests
	$(PYTEST) -m "not slow"
endif

test-integration: $(READY) test-programs  ## run the slow tests that CI requires; a skipped test fails
	$(PYTEST) -m integration --require-integration

test-slow: $(READY)  ## run the remaining slow tests
	$(BIN)/python -m pytest -m "slow and not integration" -n 2 --dist loadfile --durations 20

test-all: $(READY) test-programs  ## run all that CI leaves out, as the weekly workflow does: the other slow tests, and the thorough forms
	SYMPHONY_TESTS=thorough $(PYTEST) -m "(slow and not integration) or thorough"

style: $(READY)  ## run ruff
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

lint: style  ## run ruff and mypy
	$(BIN)/mypy

docs: $(VENV)/.extra-docs  ## build the documentation site in build/site
	$(BIN)/python scripts/write_docs.py
	$(BIN)/mkdocs build --strict

scorecard: $(RUNTIME)  ## run the jobs of docs/scorecard.md that have no record; DATA=FOLDER holds their datasets
	$(BIN)/python -m scripts.scorecard $(DATA)

dashboard: $(RUNTIME)  ## open the MLflow UI
	$(BIN)/symphony dashboard

constraints: $(READY)  ## pin exact versions with hashes after changing dependencies
	$(BIN)/uv pip compile pyproject.toml --extra dev --universal --upgrade --generate-hashes --no-annotate --quiet \
		--custom-compile-command "make constraints" --output-file constraints.txt

audit: $(READY)  ## check the pinned versions for known vulnerabilities; needs the network
	$(BIN)/python -m pip install --quiet "pip-audit>=2.9,<3"
	$(BIN)/pip-audit --strict --disable-pip --require-hashes -r constraints.txt

$(RUNTIME): pyproject.toml
	$(INSTALL)
	@touch $@

$(READY): pyproject.toml
	$(INSTALL) dev
	@touch $@ $(RUNTIME)

$(VENV)/.extra-%: pyproject.toml
	$(INSTALL) $*
	@touch $@ $(RUNTIME)

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis
