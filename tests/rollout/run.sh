#!/usr/bin/env bash
# Tests deployment on real hosts (about two hours on two cores). Needs root, and in
# CRONCORD_TEST_HOSTS a program that makes the hosts; tests/support/system/ssh_hosts.py says what it must understand.
#
#   CRONCORD_TEST_HOSTS=/path/to/hosts tests/rollout/run.sh [pytest options]
#
# Given or made: CRONCORD_TEST_PYTHON (with croncord's test requirements; .venv/bin/python),
# CRONCORD_TEST_ANSIBLE (ansible-playbook; a virtual environment in build/rollout),
# CRONCORD_TEST_WHEEL (built), CRONCORD_TEST_WHEELHOUSE (downloaded), CRONCORD_TEST_PACKAGE (a .deb, built),
# CRONCORD_TEST_OLD_PACKAGE and CRONCORD_TEST_OLD_WHEELHOUSE (those of release 0.4.0, built).
# To upgrade from another version name its wheel in CRONCORD_TEST_WHEEL and this one's in CRONCORD_TEST_NEXT_WHEEL.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${CRONCORD_TEST_HOSTS:?names the program that makes hosts}"
python=${CRONCORD_TEST_PYTHON:-$PWD/.venv/bin/python}
work=${CRONCORD_TEST_WORK:-$PWD/build/rollout}
mkdir -p "$work"
pip() { PIP_CONSTRAINT=constraints.txt PIP_BUILD_CONSTRAINT=constraints.txt PIP_USE_PEP517=1 "$python" -m pip "$@"; }

if [ -z "${CRONCORD_TEST_ANSIBLE:-}" ]; then
  [ -x "$work/ansible/bin/ansible-playbook" ] || {
    "$python" -m venv "$work/ansible"
    "$work/ansible/bin/pip" install --quiet --constraint constraints.txt ansible-core
  }
  CRONCORD_TEST_ANSIBLE=$work/ansible/bin/ansible-playbook
fi
if [ -z "${CRONCORD_TEST_WHEEL:-}" ]; then
  rm -rf "$work/dist" build/lib  # what was deleted since the last build must not come along
  pip wheel --quiet --no-deps --wheel-dir "$work/dist" .
  CRONCORD_TEST_WHEEL=$(ls "$work"/dist/croncord-*.whl)
fi
if [ -z "${CRONCORD_TEST_WHEELHOUSE:-}" ]; then
  CRONCORD_TEST_WHEELHOUSE=$work/wheelhouse
  rm -rf "$CRONCORD_TEST_WHEELHOUSE"  # it may have the libraries of an earlier lock file
  pip wheel --quiet --wheel-dir "$CRONCORD_TEST_WHEELHOUSE" "${CRONCORD_TEST_WHEEL}[yaml]"
fi
if [ -z "${CRONCORD_TEST_PACKAGE:-}" ]; then
  make --silent deb
  CRONCORD_TEST_PACKAGE=$(ls -t "$PWD"/dist/croncord_*+deb12_*.deb | head -1)
fi
if [ -z "${CRONCORD_TEST_OLD_PACKAGE:-}" ]; then
  [ -d "$work/old" ] || git clone --quiet . "$work/old"
  git -C "$work/old" checkout --quiet 9111ae15
  make --silent -C "$work/old" deb
  CRONCORD_TEST_OLD_PACKAGE=$(ls "$work"/old/dist/croncord_*.deb)
  CRONCORD_TEST_OLD_WHEELHOUSE=$work/old/wheelhouse
fi
export CRONCORD_TEST_OLD_PACKAGE CRONCORD_TEST_OLD_WHEELHOUSE
export CRONCORD_TEST_HOSTS CRONCORD_TEST_ANSIBLE CRONCORD_TEST_WHEEL CRONCORD_TEST_WHEELHOUSE CRONCORD_TEST_PACKAGE
exec "$python" -m pytest -m slow "${CRONCORD_TEST_SUITE:-tests/rollout}" "$@"
