#!/usr/bin/env bash
# Tests deployment on real hosts (over two hours on two cores). Needs root.
#
#   tests/rollout/run.sh [FILE or NODE_ID...] [pytest options]
#
# Paths are relative to the top of the repository. Without one, the whole suite runs.
#
# CRONCORD_TEST_HOSTS       the program that creates the hosts; default: tests/testbed/hosts.sh.
#                           tests/support/system/ssh_hosts.py lists its commands.
# CRONCORD_TEST_KEEP_HOSTS  if set, the hosts keep running after the tests
# CRONCORD_TEST_PYTHON      a Python with the test requirements; default: .venv/bin/python
#
# The test of a Python upgrade needs micromamba, or a relocatable Python 3.13 in CRONCORD_TEST_PYTHON_13.
#
# CRONCORD_TEST_ANSIBLE, _WHEEL, _WHEELHOUSE, _PACKAGE and _LATEST_PACKAGE replace the builds of
# tests/testbed/builds.py. To upgrade from another version, set CRONCORD_TEST_WHEEL to its wheel and
# CRONCORD_TEST_NEXT_WHEEL to this version's.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/testbed/common.sh
need_root
need_python
need curl git make
export CRONCORD_TEST_HOSTS=${CRONCORD_TEST_HOSTS:-$TESTBED/hosts.sh}

# Each test file starts by deleting all hosts, so two runs cannot share them.
mkdir -p "$CACHE"
exec {lock}>"$LAB.lock"
flock --nonblock "$lock" || fail "another run is using the hosts. Wait, or set CRONCORD_TEST_LAB to another name."

paths=$(built ansible wheel wheelhouse package)
for name in ANSIBLE WHEEL WHEELHOUSE PACKAGE; do
  read -r path
  export "CRONCORD_TEST_$name=$path"
done <<<"$paths"

# A fixture that is interrupted during its setup does not delete its hosts.
[ -n "${CRONCORD_TEST_KEEP_HOSTS:-}" ] || trap '"$CRONCORD_TEST_HOSTS" down' EXIT
"$PYTHON_FOR_TESTS" -m pytest --no-skips -n 0 -m slow -o "testpaths=${CRONCORD_TEST_SUITE:-tests/rollout}" "$@"
