#!/usr/bin/env bash
# Runs a command in a delegated cgroup, like that of the service. With cgroup v2, the tests of resource limits are
# skipped without one. Needs root, and in a container the host's cgroup namespace.
#
#     tests/with_cgroup.sh .ci/run
set -euo pipefail

root=/sys/fs/cgroup
if [ -e $root/cgroup.controllers ]; then
  echo +cpu +memory +pids >$root/cgroup.subtree_control
  mkdir -p $root/croncord-tests/daemon
  if [ -d /run/systemd/system ]; then
    python3 -c "import os; os.setxattr('$root/croncord-tests', 'trusted.delegate', b'1')"
  fi
  echo $$ >$root/croncord-tests/daemon/cgroup.procs
fi
exec "$@"
