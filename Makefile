# Everything a newcomer needs: `make demo` and `make test`. Both set up what they use.

PYTHON ?= $(shell command -v python3.11 || command -v python3)
VENV   ?= .venv
BIN    := $(VENV)/bin

BROWSERS := chromium chromium-driver firefox-esr webkit2gtk-driver xvfb fonts-dejavu-core

WHEELHOUSE_PYTHON ?= 3.11
WHEELHOUSE_ARCH   ?= $(shell uname -m)

# The systems that packages are made for, and their Python.
DEBIAN ?= 12
PYTHON_OF_DEBIAN_12 := 3.11
PYTHON_OF_DEBIAN_13 := 3.13

# How long real processes and browsers take, the machine decides. A test that waited in vain is run once more, and
# named at the end; a wrong result counts at once.
PATIENT := --reruns 1 --only-rerun 'waited [0-9.]+ s for|never came to|Timeout|timed out'

# Real nodes mostly wait, so each core takes a file of such tests. A thousand runs at once need the whole machine.
ABREAST := -n $$(nproc) --dist loadfile
ALONE   := tests/cluster/test_thousand_at_once.py

# Units that start no process.
QUICK := $(addprefix tests/,house $(addprefix unit/,domain schedule state scheduler service notify crontab importing))

.PHONY: bench bench-long check demo test lint types units simulation cluster guard hostile pages slow browser-tools \
        wheel wheelhouse deb rpm clean help

help:  ## show this list
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/' | expand -t 18

demo: $(VENV)/.installed  ## three nodes on this machine, with sample jobs; Ctrl-C ends it
	$(BIN)/croncord demo

check: $(VENV)/.tested  ## style, types and the quick tests, for an edit
	$(BIN)/ruff check -q . && $(BIN)/ruff format -q --check . && $(BIN)/mypy
	$(BIN)/python -m pytest -q -n logical $(QUICK)

test: lint types units simulation cluster guard hostile pages  ## style, types, and all tests but the slow ones

units: $(VENV)/.tested
	$(BIN)/python -m pytest

simulation: $(VENV)/.tested
	$(BIN)/python -m pytest -n $$(nproc) -m 'simulation and not slow'

cluster: $(VENV)/.tested
	$(BIN)/python -m pytest $(PATIENT) $(ABREAST) -m 'cluster and not browser and not slow' --ignore $(ALONE)
	$(BIN)/python -m pytest $(PATIENT) -m 'cluster and not slow' $(ALONE)

guard: $(VENV)/.tested
	$(BIN)/python -m pytest -m guard

hostile: $(VENV)/.tested
	$(BIN)/python -m pytest $(ABREAST) -m hostile

pages: $(VENV)/.tested browser-tools
	CRONCORD_REQUIRE_BROWSER=1 $(BIN)/python -m pytest $(PATIENT) -m 'browser and not slow'

slow: $(VENV)/.tested  ## the long suites: thousands of simulated faults
	$(BIN)/python -m pytest -m slow

bench: $(VENV)/.measured  ## every figure in its short form
	$(BIN)/python benchmarks/all.py

bench-long: $(VENV)/.measured  ## the figures of docs/performance.md: an hour and a half
	$(BIN)/python benchmarks/all.py --long

lint: $(VENV)/.tested  ## style only
	$(BIN)/ruff check . && $(BIN)/ruff format --check .

types: $(VENV)/.tested  ## types only
	$(BIN)/mypy

browser-tools:  # the pages are tested in Chromium, Firefox and WebKit, which needs a screen: Xvfb
	@for it in chromium chromedriver firefox-esr WebKitWebDriver Xvfb; do \
	  command -v $$it >/dev/null && continue; \
	  if [ "$$(id -u)" != 0 ]; then echo "The page tests need browsers: sudo apt-get install $(BROWSERS)" >&2; exit 1; fi; \
	  apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends $(BROWSERS); exit; \
	done

wheel: $(VENV)/bin/python  ## build the wheel into dist/
	$(BIN)/pip wheel --quiet --no-deps --wheel-dir dist .

# pysyncobj is published as source only, so its wheel is built here.
wheelhouse: wheel  ## wheels for hosts without internet, into wheelhouse/
	rm -rf wheelhouse && mkdir wheelhouse
	$(BIN)/pip wheel --quiet --no-deps --use-pep517 --wheel-dir wheelhouse \
	  "$$(sed -n 's/.*"\(pysyncobj==[^"]*\)".*/\1/p' pyproject.toml)"
	$(BIN)/pip download --quiet --dest wheelhouse --find-links wheelhouse --only-binary=:all: \
	  --python-version $(WHEELHOUSE_PYTHON) --platform manylinux_2_28_$(WHEELHOUSE_ARCH) \
	  --platform manylinux2014_$(WHEELHOUSE_ARCH) "$$(ls -t dist/croncord-*.whl | head -1)[yaml]"

deb: WHEELHOUSE_PYTHON = $(PYTHON_OF_DEBIAN_$(DEBIAN))
deb: wheelhouse $(VENV)/.packaged  ## a package for Debian 12 into dist/; for Debian 13: make deb DEBIAN=13
	$(BIN)/python deploy/packages/build.py deb --python $(WHEELHOUSE_PYTHON) --release deb$(DEBIAN)

rpm: WHEELHOUSE_PYTHON = 3.11
rpm: wheelhouse $(VENV)/.packaged  ## a package for Red Hat Enterprise Linux 9 and its kin into dist/; needs rpmbuild
	$(BIN)/python deploy/packages/build.py rpm --python $(WHEELHOUSE_PYTHON) --release el9

$(VENV)/bin/python:
	@$(PYTHON) -m venv $(VENV) || { \
	  if [ "$$(id -u)" = 0 ]; then apt-get update -q && apt-get install -y -q python3-venv && $(PYTHON) -m venv $(VENV); \
	  else echo "Needs the venv module: sudo apt-get install python3-venv" >&2; exit 1; fi; }

$(VENV)/.installed: pyproject.toml $(wildcard croncord/node/compiled/*.[ch]) | $(VENV)/bin/python
	$(BIN)/pip install --quiet --disable-pip-version-check -e .
	@touch $@

$(VENV)/.tested: $(VENV)/.installed pyproject.toml
	$(BIN)/pip install --quiet --disable-pip-version-check -e '.[test,browser,hostile]'
	@touch $@

$(VENV)/.packaged: $(VENV)/.installed pyproject.toml
	$(BIN)/pip install --quiet --disable-pip-version-check -e '.[package]'
	@touch $@

$(VENV)/.measured: $(VENV)/.installed pyproject.toml
	$(BIN)/pip install --quiet --disable-pip-version-check -e '.[bench]'
	@touch $@

clean:  ## remove what was set up and built
	rm -rf $(VENV) build dist wheelhouse *.egg-info
