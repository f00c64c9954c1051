#!/usr/bin/env bash
# Tests the Debian package in a virtual machine with its own kernel, systemd and cgroup v2. Needs root.
#
#   tests/guest/run.sh [FILE or NODE_ID...] [pytest options]
#
# Paths are relative to the top of the repository. Without one, the whole suite runs.
#
# CRONCORD_TEST_DEBIAN   the Debian releases to boot: 12, 13 or "12 13"; default: 12
# CRONCORD_TEST_PACKAGE  the .deb for Debian 12, and CRONCORD_TEST_PACKAGE_13 that for 13; default: built
# CRONCORD_TEST_PYTHON   a Python with the test requirements; default: .venv/bin/python
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/testbed/common.sh
need_root
need_python
need qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs git make
export CRONCORD_TEST_DEBIAN=${CRONCORD_TEST_DEBIAN:-12}
exec "$PYTHON_FOR_TESTS" -m pytest -n 0 -m slow -o testpaths=tests/guest "$@"
