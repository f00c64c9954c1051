# Everything a newcomer needs: `make demo` and `make test`. Both set up what they use.

MINIMUM_PYTHON = $(shell sed -n 's/^requires-python = ">=\([0-9.]*\)".*/\1/p' pyproject.toml)
# $(call is_new_enough,PYTHON) runs the program, because pyenv also has commands for versions that are not active.
is_new_enough = $(1) -c 'import sys; sys.exit(sys.version_info < tuple(map(int, "$(MINIMUM_PYTHON)".split("."))))' 2>/dev/null

PYTHON ?= $(shell for it in python3.11 python3 python3.12 python3.13 python3.14 python3.15; do \
            $(call is_new_enough,$$it) && command -v $$it && exit; done; echo python3)
VENV   ?= .venv
BIN    := $(VENV)/bin

BROWSERS := chromium chromium-headless-shell chromium-driver firefox-esr webkit2gtk-driver xvfb fonts-dejavu-core

WHEELHOUSE_PYTHON ?= $(MINIMUM_PYTHON)
WHEELHOUSE_ARCH   ?= $(shell uname -m)

# The systems that packages are made for, and their Python.
PYTHON_OF_deb12       := 3.11
PYTHON_OF_deb13       := 3.13
PYTHON_OF_ubuntu24.04 := 3.12
PYTHON_OF_ubuntu26.04 := 3.14
PYTHON_OF_el9         := 3.12
PYTHON_OF_el10        := 3.12
DEB_SYSTEM := $(or $(addprefix deb,$(DEBIAN))$(addprefix ubuntu,$(UBUNTU)),deb12)
RPM_SYSTEM := el$(or $(RHEL),9)

# The tiers; docs/internals/testing.md explains the markers. The gate is all that is neither `slow` nor `full`.
BASIC       := (smoke or not (heavy or full or simulation or cluster or browser or hostile or guard))
TEST        := not slow and $(BASIC)
INTEGRATION := not slow and not $(BASIC)

# Each worker takes whole files, in the order that tests/plugins/scheduling.py gives them. Tests with real nodes
# often wait, so they get three workers for two cores.
PYTEST  := $(BIN)/python -m pytest
BY_FILE := --dist loadfile --no-loadscope-reorder
PARALLEL := -n $$(($$(nproc) * 3 / 2)) $(BY_FILE)
# A thousand runs at once, and the comparisons of CPU time, need the whole machine.
ALONE   := tests/cluster/test_thousand_at_once.py tests/guard

# $(call in_two_runs,MARKERS): the second run also starts if the first has failed.
in_two_runs = $(PYTEST) $(PARALLEL) -m '$(1)' $(addprefix --ignore ,$(ALONE)); status=$$?; \
	$(PYTEST) -m '$(1)' $(ALONE) && exit $$status

# What tests/tools.sh has installed. kubectl must match its server; other programs of the system come first.
TOOLS := $(CURDIR)/build/tools
export PATH := $(TOOLS)/kubernetes/bin:$(PATH):$(TOOLS)/helm/bin:$(TOOLS)/node/bin:$(TOOLS)/compose/bin:$(TOOLS)/ntfy/bin
export CRONCORD_TEST_PODMAN_5 ?= $(TOOLS)/podman-5/bin

# Units that start no process.
QUICK := $(addprefix tests/,house $(addprefix unit/,domain schedule state scheduler service jobfiles text))

# The unit tests of each package or feature that differs from the upstream branch, or without one from the last commit.
SINCE   = $(shell git merge-base HEAD @{upstream} 2>/dev/null || echo HEAD)
CHANGED = $(wildcard $(shell { git diff --name-only $(SINCE); git ls-files --others --exclude-standard; } | \
            sed -nE 's,^(croncord|tests/unit)/(features/[^/]+|[^/]+)/.*,tests/unit/\2,p'))

.PHONY: bench bench-long check demo test test-integration test-long lint types units simulation cluster guard hostile \
        pages slow seeds linearizability go soaks test-containers test-kubernetes ansible-lint helm-lint chromium browser-tools client-tools \
        test-full release-check first-tier gate-integration newest-python compiler full-tools test-rollout test-hosts test-guest \
        wheel wheelhouse deb rpm clean help

help:  ## show this list
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/' | expand -t 18
	@echo; echo 'The tests of one area: $(AREAS)' | fold -s

demo: $(VENV)/.installed  ## three nodes on this machine, with sample jobs; Ctrl-C ends it
	$(BIN)/croncord demo

check: $(VENV)/.tested  ## style, types, the quick tests and those of the changed packages; takes SINCE=COMMIT
	$(BIN)/ruff check -q . && $(BIN)/ruff format -q --check . && $(BIN)/mypy
	$(PYTEST) -q -n logical -m '$(TEST)' $(sort $(QUICK) $(CHANGED))

test: lint types first-tier  ## style, types, unit tests, a real cluster and a browser: five minutes

test-full: full-tools $(VENV)/.fuzzing  ## every deterministic test, without reruns: over an hour
	$(call in_two_runs,not slow)

# Steps inherit make's variables, but not options such as --ignore-errors.
release-check: compiler $(VENV)/.fuzzing  ## resumable steps on real hosts and more: hours, as root; takes STEPS=, FAILED=1, LIST=1
	@MAKEFLAGS='$(MAKEOVERRIDES)' exec $(BIN)/python -m tests.release_check $(STEPS) \
	  $(if $(filter 1,$(FAILED)),--failed) $(if $(filter 1,$(LIST)),--list)

# The parts of the gate, which .ci/run calls.
first-tier: $(VENV)/.tested chromium
	$(PYTEST) --gate -n $$(nproc) $(BY_FILE) -m '$(TEST)'

gate-integration: $(VENV)/.fuzzing
	$(PYTEST) --gate $(PARALLEL) -m '$(INTEGRATION) and not full'

newest-python:
	tests/newest_python.sh $(TOOLS)/python/bin/python

# The deterministic tests of one area, `full` ones included: those whose path or name has one of these words.
AREAS := $(addprefix test-,raft scheduler node logs web cli auth secrets alerts adoption sources upgrades deploy)
.PHONY: $(AREAS)
test-raft:      WORDS = raft member join leader failover operator_mistakes during_faults
test-scheduler: WORDS = schedul simulation workflow backfill calendar waiting clock three_hours
test-node:      WORDS = node worker daemon container shutdown survive kernel facilities memory_cap unix_users first_process reconnect
test-logs:      WORDS = logs artifact storage disks
test-web:       WORDS = web browser pages hostile proxy
test-cli:       WORDS = cli mcp command_line pipeline
test-auth:      WORDS = auth sso tls team permission rights access identity audit
test-secrets:   WORDS = secret vault
test-alerts:    WORDS = notification alert failure heartbeat metrics health
test-adoption:  WORDS = discovery import adopt beside_cron
test-sources:   WORDS = source plans jobfiles
test-upgrades:  WORDS = upgrade release recorded older backup level
test-deploy:    WORDS = deploy ansible packages helm installed systemd
$(AREAS): full-tools $(VENV)/.fuzzing
	$(PYTEST) $(PARALLEL) -m 'not slow' $(addprefix --ignore ,$(ALONE)) -k '$(subst $() , or ,$(WORDS))'

test-integration: full-tools $(VENV)/.fuzzing
	$(call in_two_runs,$(INTEGRATION))

# `slow` reports the Kubernetes tests as skipped, because they run only inside their cluster.
test-long: slow seeds soaks test-containers $(if $(CRONCORD_TEST_KUBERNETES),test-kubernetes)
	$(PYTEST) $(PARALLEL) --hypothesis-profile=fresh -m hypothesis

slow: $(VENV)/.fuzzing browser-tools go
	$(PYTEST) -m slow -k 'not thousands_of_seeds'

# These need hours of CPU time and no real time, so they use every core.
seeds: $(VENV)/.tested
	$(PYTEST) -n $$(nproc) -m slow -k thousands_of_seeds tests/simulation

linearizability: $(VENV)/.tested go
	$(PYTEST) -m slow -raP tests/linearizability

soaks: $(VENV)/.tested
	$(BIN)/python -m tests.soak.run_history_soak --minutes 30
	$(BIN)/python -m tests.soak.raft_soak --minutes 60
	$(BIN)/python -m tests.soak.raft_fuzz --minutes 10
	$(BIN)/python -m tests.soak.raft_large_state
	$(BIN)/python -m tests.soak.steady_hour

test-rollout test-hosts test-guest test-containers test-kubernetes: test-%: $(VENV)/.tested
	CRONCORD_TEST_PYTHON=$(abspath $(BIN))/python tests/$*/run.sh

# One kind of test, `full` ones included.
units: $(VENV)/.tested
	$(PYTEST)

simulation: $(VENV)/.tested
	$(PYTEST) $(PARALLEL) -m 'simulation and not slow'

hostile: $(VENV)/.fuzzing
	$(PYTEST) $(PARALLEL) -m 'hostile and not slow'

cluster: $(VENV)/.tested
	$(call in_two_runs,cluster and not browser and not slow)

guard: $(VENV)/.tested
	$(PYTEST) -m guard

pages: $(VENV)/.tested browser-tools
	$(PYTEST) $(PARALLEL) -m 'browser and not slow'

bench: $(VENV)/.measured  ## speed and memory against their aims; dkron on PATH takes part
	$(BIN)/python benchmarks/aims/measure.py

bench-long: $(VENV)/.measured  ## every benchmark: over an hour, and 25 GB of disk space
	$(BIN)/python benchmarks/all.py

lint: $(VENV)/.tested  ## style only
	$(BIN)/ruff check . && $(BIN)/ruff format --check .

types: $(VENV)/.tested  ## types only
	$(BIN)/mypy

# ansible-lint finds Ansible's programs on the PATH.
ansible-lint: $(VENV)/.ansible-lint  ## check deploy/ansible with ansible-lint's production profile
	cd deploy/ansible && PATH="$(abspath $(BIN)):$$PATH" ansible-lint --offline

helm-lint:  ## lint and render deploy/helm with each set of example values; needs helm
	for values in deploy/helm/examples/*.yaml; do \
	  helm lint --strict --quiet deploy/helm --values $$values && \
	  helm template croncord deploy/helm --values $$values >/dev/null || exit; \
	done

# $(call need,PROGRAMS,PACKAGES): as root, install the packages if a program is missing; else say what to install.
need = for it in $(1); do \
	  command -v $$it >/dev/null && continue; \
	  if [ "$$(id -u)" != 0 ]; then echo "These tests need $$it: sudo apt-get install $(2)" >&2; exit 1; fi; \
	  apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends $(2); exit; \
	done

chromium:  # other users cannot install it; without it, the browser smoke test is skipped
	@[ "$$(id -u)" != 0 ] || $(call need,chromium,chromium chromium-headless-shell fonts-dejavu-core)

full-tools:  # without root and micromamba, tests that lack a program are skipped and name it
	@if [ "$$(id -u)" = 0 ] && command -v micromamba >/dev/null; then tests/tools.sh full; fi
	@$(MAKE) --no-print-directory browser-tools client-tools

compiler:  # installing the checkout builds the shim
	@$(call need,cc,gcc libc6-dev)

go:
	@$(call need,go,golang-go)

browser-tools:  # the pages are tested in Chromium, Firefox and WebKit, which needs a screen: Xvfb
	@$(call need,chromium chromium-headless-shell chromedriver firefox-esr WebKitWebDriver Xvfb,$(BROWSERS))

# The OpenAPI generators and MCP clients of tests/clients. They have their own lock files.
CLIENTS := $(VENV)/clients
client-tools: $(CLIENTS)/.installed

$(CLIENTS)/.installed: $(addprefix tests/clients/,package.json package-lock.json requirements.txt)
	@$(call need,node npm,nodejs npm)
	$(PYTHON) -m venv --clear $(CLIENTS)/python
	$(CLIENTS)/python/bin/pip install --quiet --disable-pip-version-check --no-compile -r tests/clients/requirements.txt
	cp tests/clients/package.json tests/clients/package-lock.json $(CLIENTS)
	cd $(CLIENTS) && npm ci --ignore-scripts --no-audit --no-fund
	@touch $@

# The lock file. `make LOCK= ...` installs the newest libraries that pyproject.toml allows into a new $(VENV).
LOCK = constraints.txt
# Variables, not options, so that they also apply to isolated builds: PIP_CONSTRAINT does before pip 26.2.
LOCKED = PIP_CONSTRAINT=$(LOCK) PIP_BUILD_CONSTRAINT=$(LOCK) PIP_USE_PEP517=1 PIP_DISABLE_PIP_VERSION_CHECK=1
PIP    = $(LOCKED) $(BIN)/pip --quiet

.PHONY: lock release sdist version-stamp

wheel: $(VENV)/bin/python  ## build the wheel into dist/
	$(PIP) wheel --no-deps --wheel-dir dist .

sdist: $(VENV)/.packaged  ## build the source distribution into dist/
	$(LOCKED) $(BIN)/python -m build --quiet --sdist

# Each package fills the wheelhouse itself, because `make deb rpm` needs wheels for two versions of Python.
TARGET_HOST     = --python $(WHEELHOUSE_PYTHON) --machine $(WHEELHOUSE_ARCH)
FILL_WHEELHOUSE = $(LOCKED) $(BIN)/python deploy/packages/wheelhouse.py "$$(ls -t dist/croncord-*.whl | head -1)" wheelhouse \
	$(TARGET_HOST) $(addprefix --lock ,$(LOCK))

wheelhouse: wheel  ## wheels for hosts without internet, into wheelhouse/
	$(PIP) install packaging
	$(FILL_WHEELHOUSE)

ifneq ($(filter deb,$(MAKECMDGOALS)),)
  ifndef PYTHON_OF_$(DEB_SYSTEM)
    $(error There is no package for $(strip $(addprefix DEBIAN=,$(DEBIAN)) $(addprefix UBUNTU=,$(UBUNTU))). \
      Use one of DEBIAN=12, DEBIAN=13, UBUNTU=24.04 and UBUNTU=26.04)
  endif
endif
ifneq ($(filter rpm,$(MAKECMDGOALS)),)
  ifndef PYTHON_OF_$(RPM_SYSTEM)
    $(error There is no package for RHEL=$(RHEL). Use one of RHEL=9 and RHEL=10)
  endif
endif

deb: WHEELHOUSE_PYTHON = $(PYTHON_OF_$(DEB_SYSTEM))
deb: $(VENV)/.packaged wheel  ## a package for Debian 12 into dist/; or add DEBIAN=13, UBUNTU=24.04 or UBUNTU=26.04
	$(FILL_WHEELHOUSE)
	$(BIN)/python deploy/packages/build.py deb $(TARGET_HOST) --release $(DEB_SYSTEM)

# With --jobs, this waits for the .deb, which uses the same directory.
rpm: | $(filter deb,$(MAKECMDGOALS))
rpm: WHEELHOUSE_PYTHON = $(PYTHON_OF_$(RPM_SYSTEM))
rpm: $(VENV)/.packaged wheel  ## a package for Red Hat Enterprise Linux 9 into dist/; or add RHEL=10; needs rpmbuild
	$(FILL_WHEELHOUSE)
	$(BIN)/python deploy/packages/build.py rpm $(TARGET_HOST) --release $(RPM_SYSTEM)

release:  ## the wheel, the sdist and all packages of this commit, with checksums, into dist/release/
	PYTHON=$(PYTHON) deploy/packages/release.sh

lock: $(VENV)/bin/python  ## upgrade the libraries in constraints.txt; for one library: make lock ONLY=NAME
	$(PIP) install uv
	$(BIN)/uv pip compile --quiet pyproject.toml --all-extras --universal --python-version $(MINIMUM_PYTHON) --no-annotate \
	  $(if $(ONLY),$(addprefix --upgrade-package ,$(ONLY)),--upgrade) \
	  --custom-compile-command 'make lock' --output-file constraints.txt

# Without python3-venv, `venv` fails only after it has created this target, so check first.
$(VENV)/bin/python:
	@$(call is_new_enough,$(PYTHON)) || { \
	  echo "CronCord needs Python $(MINIMUM_PYTHON) or newer, which $(PYTHON) is not:" \
	    "install a newer one, such as python3.12, and run make again$(if $(filter file,$(origin PYTHON)),, with PYTHON set to it)." >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip' 2>/dev/null || { \
	  package=$$($(PYTHON) -c 'import sys; print("python%d.%d-venv" % sys.version_info[:2])'); \
	  if [ "$$(id -u)" = 0 ]; then apt-get update -q && apt-get install -y -q $$package; \
	  else echo "Needs the venv module: sudo apt-get install $$package" >&2; exit 1; fi; }
	@$(PYTHON) -m venv $(VENV) || { rm -f $@; exit 1; }

# The editable install reports the version of the commit that was checked out when make last ran.
version-stamp: | $(VENV)/bin/python
	@$(call is_new_enough,$(BIN)/python) || { \
	  echo "CronCord needs Python $(MINIMUM_PYTHON) or newer, which $(BIN)/python is not: delete $(VENV), and run make again." >&2; exit 1; }
	@$(BIN)/python deploy/build_version.py --stamp

# Each of these is one pip call, which installs the checkout with its extras.
$(VENV)/.tested:   EXTRAS = [test,browser]
$(VENV)/.fuzzing:  EXTRAS = [test,browser,hostile]
$(VENV)/.fuzzing:  INCLUDES = $(VENV)/.tested
$(VENV)/.packaged: EXTRAS = [package]
$(VENV)/.measured: EXTRAS = [test,browser,bench]
$(VENV)/.measured: INCLUDES = $(VENV)/.tested
$(addprefix $(VENV)/.,installed tested fuzzing packaged measured): \
    pyproject.toml $(LOCK) $(wildcard croncord/node/compiled/*.[ch]) | version-stamp
	$(PIP) install -e '.$(EXTRAS)'
	@touch $@ $(VENV)/.installed $(INCLUDES)

# This does not install the checkout again, so that .ci/run can run it beside the other checks.
$(VENV)/.ansible-lint: $(LOCK) | $(VENV)/bin/python
	$(PIP) install ansible-lint
	@touch $@

clean:  ## remove what was set up and built
	rm -rf $(VENV) build dist wheelhouse *.egg-info croncord/editable-version.txt
