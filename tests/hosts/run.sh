#!/usr/bin/env bash
# Tests partitions, pauses and power cuts on real hosts (about an hour). Needs root.
#
#   tests/hosts/run.sh [FILE or NODE_ID...] [pytest options]
#
# Arguments and variables are those of tests/rollout/run.sh, and:
#
# CRONCORD_TEST_HOST_ROOTS  the directory that holds the root directory of each host. With it, a power cut loses
#                           unsynced data; see losing_disks.sh. It is set for the default hosts. On a machine
#                           without loop devices, set it to an empty value.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/testbed/common.sh
hosts=${CRONCORD_TEST_HOSTS:-$TESTBED/hosts.sh}
if [ "$hosts" -ef "$TESTBED/hosts.sh" ]; then
  CRONCORD_TEST_HOST_ROOTS=${CRONCORD_TEST_HOST_ROOTS-$LAB/hosts}
fi
if [ -n "${CRONCORD_TEST_HOST_ROOTS:-}" ]; then
  export CRONCORD_TEST_HOST_ROOTS CRONCORD_TEST_PLAIN_HOSTS=$hosts
  export CRONCORD_TEST_HOSTS=$PWD/tests/hosts/losing_disks.sh
fi
CRONCORD_TEST_SUITE=tests/hosts exec tests/rollout/run.sh -s "$@"
