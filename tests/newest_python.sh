#!/usr/bin/env bash
# Installs this checkout for the given Python, starts a node on loopback and runs jobs through the CLI and reads the manual.
# Then reads the backups of all releases, and tests the outbound proxy and private CAs, whose rules depend on the Python version.
#
#     tests/newest_python.sh /path/to/bin/python
#
# Everything is built in a temporary directory, so the checkout stays as it is.
set -euo pipefail

[ $# -eq 1 ] || { echo "usage: $0 PYTHON" >&2; exit 2; }
python=$(realpath --no-symlinks "$(command -v "$1")")
checkout=$(cd "$(dirname "$0")/.." && pwd)
work=$(mktemp -d)
node=

finish() {
  status=$?
  if [ -n "$node" ]; then
    kill -KILL "$node" 2>/dev/null || true
  fi
  if [ "$status" -ne 0 ] && [ -f "$work/node.log" ]; then
    echo "The node's log:" >&2
    cat "$work/node.log" >&2
  fi
  rm -rf "$work"
}
trap finish EXIT

fail() { echo "FAILED: $*" >&2; exit 1; }
# The limit only ends a command that hangs.
croncord() { timeout 120 "$work/venv/bin/croncord" "$@"; }
field() { "$python" -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }

# expect_run JOB STATE LOG SCRIPT [OPTION...]: create a job, run it, and compare its state and log.
expect_run() {
  local job=$1 state=$2 log=$3 script=$4 run found
  shift 4
  croncord job create "$job" --script - "$@" <<<"$script" >/dev/null
  run=$(croncord job run "$job" --wait --json) || true # its status is the job's; the state is checked
  found=$(field state <<<"$run")
  [ "$found" = "$state" ] || fail "job $job ended as $found, not $state: $run"
  found=$(croncord run logs "$(field id <<<"$run")")
  [ "$found" = "$log" ] || fail "job $job logged '$found', not '$log'"
  echo "job $job: $state"
}

unset PYTHONPATH "${!CRONCORD_@}"
cd "$work"
"$python" -VV
mkdir source
# By file, because tar fails if a directory changes, as when a parallel make writes the version stamp.
git -C "$checkout" ls-files -z --cached --others --exclude-standard -- \
  croncord docs deploy/build_version.py constraints.txt setup.py pyproject.toml README.md CHANGELOG.md LICENSE |
  tar -C "$checkout" -c --null --files-from - | tar -C source -x
"$python" -m venv venv
version=$("$python" "$checkout/deploy/build_version.py")
CRONCORD_BUILD_VERSION=$version PIP_CONSTRAINT=source/constraints.txt PIP_BUILD_CONSTRAINT=source/constraints.txt \
  venv/bin/pip install --quiet --disable-pip-version-check ./source pytest pytest-aiohttp hypothesis

read -r http raft < <("$python" -c '
import socket
probes = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
print(*(probe.getsockname()[1] for probe in probes))')
head -c 24 /dev/urandom | base64 >token
venv/bin/croncord serve --name n1 --data-dir data --bootstrap-token-file token \
  --http "127.0.0.1:$http" --raft "127.0.0.1:$raft" >node.log 2>&1 &
node=$!
export CRONCORD_URL=http://127.0.0.1:$http CRONCORD_TOKEN_FILE=$work/token

give_up_at=$((SECONDS + 120))
until croncord node show n1 >/dev/null 2>&1; do
  kill -0 "$node" 2>/dev/null || fail "the node ended at its start"
  [ "$SECONDS" -lt "$give_up_at" ] || fail "the node did not become ready"
  sleep 0.2
done

expect_run hello succeeded hello 'echo hello'
# A priority selects the Python shim, and a timeout turns the compiled shim into it.
expect_run nice succeeded hello 'echo hello' --nice 1
expect_run slow timed_out '' 'exec sleep 600' --timeout 1s

# The manual comes from the installed wheel, so the source can go.
rm -r source
for page in start/scripts 'search?q=shebang'; do
  found=$(curl --fail --silent --show-error --noproxy '*' "$CRONCORD_URL/docs/$page")
  [[ $found == *'Write scripts'* ]] || fail "/docs/$page does not have the manual"
done

kill -TERM "$node"
timeout 120 tail --pid="$node" --sleep-interval=0.1 -f /dev/null || fail "the node did not stop"
status=0
wait "$node" || status=$?
node=
[ "$status" -eq 0 ] || fail "the node ended with status $status"
if grep -q Traceback node.log; then
  fail "the node logged a traceback"
fi
echo "The node ran its jobs and stopped."

unset "${!CRONCORD_@}"
for backup in "$checkout"/tests/data/releases/*/croncord.backup; do
  croncord cluster restore "$backup" --dry-run >restore.log 2>&1 || fail "cannot read $backup: $(cat restore.log)"
done
echo "The backups of all releases can be read."

venv/bin/pytest -q --gate --no-skips -m '' -p no:cacheprovider --basetemp="$work/tests" \
  "$checkout/tests/cluster/test_outbound_proxy.py" "$checkout/tests/unit/net/test_http_client.py" \
  "$checkout/tests/unit/state/test_recorded_journals.py::test_the_archive_gives_the_states_and_records_that_an_old_release_had"
