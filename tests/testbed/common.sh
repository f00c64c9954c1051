# shellcheck shell=bash
# Settings and functions that the test drivers and the suites' run.sh scripts share.

TESTBED=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# Not in /var/tmp, where other users can create files and systemd deletes old ones.
CACHE=$(realpath -m "${CRONCORD_TEST_CACHE:-/var/cache/croncord-tests}")
# shellcheck disable=SC2034
LAB=$CACHE/lab-${CRONCORD_TEST_LAB:-default}
PYTHON_FOR_TESTS=${CRONCORD_TEST_PYTHON:-${TESTBED%/tests/testbed}/.venv/bin/python}
PATH=$PATH:/usr/sbin:/sbin
umask 022

fail() { echo "${0##*/}: $*" >&2; exit 1; }

# Prints the comment at the top of the calling script.
usage() { sed -n '1d; /^#/!q; s/^# \?//p' "$0" >&2; exit 2; }

need_root() { [ "$EUID" = 0 ] || fail "needs root."; }

# need PROGRAM[:PACKAGE]...: fails with one command that installs all the missing programs.
need() { need_from "sudo apt-get install" "$@"; }
need_from_conda() { need_from "micromamba install --channel conda-forge" "$@"; }
need_from() {
  local entry programs=() packages=()
  for entry in "${@:2}"; do
    command -v "${entry%%:*}" >/dev/null || { programs+=("${entry%%:*}"); packages+=("${entry#*:}"); }
  done
  [ ${#programs[@]} = 0 ] || fail "needs ${programs[*]}: $1 $(printf '%s\n' "${packages[@]}" | sort -u | xargs)"
}

need_python() {
  command -v "$PYTHON_FOR_TESTS" >/dev/null || fail "needs $PYTHON_FOR_TESTS: make .venv/.tested"
}

# Prints the path of a build; see builds.py.
built() { "$PYTHON_FOR_TESTS" -m tests.testbed.builds "$@"; }

# retry SECONDS COMMAND...: repeats the command until it succeeds. Returns 1 at the timeout.
retry() {
  local deadline=$((SECONDS + $1))
  until "${@:2}"; do
    [ $SECONDS -lt $deadline ] || return 1
    sleep "${RETRY_INTERVAL:-0.2}"
  done
}

# Sets SCRATCH to a directory that is deleted at exit. A directory without a lock is that of a killed run.
create_scratch() {
  local other all own
  mkdir -p "$CACHE/scratch"
  exec {all}<"$CACHE/scratch"
  flock "$all"
  for other in "$CACHE"/scratch/*/; do
    [ ! -d "$other" ] || flock --nonblock "$other" rm -rf --one-file-system "$other" || true
  done
  SCRATCH=$(mktemp -d "$CACHE/scratch/XXXXXX")
  exec {own}<"$SCRATCH"
  flock "$own"
  exec {all}<&-
  trap 'rm -rf --one-file-system "$SCRATCH"' EXIT
}

# Runs a command whose mounts and processes end with it, even after SIGKILL.
contained() { unshare --mount --pid --fork --mount-proc --kill-child "$@"; }

# Exports the directory of the container images, and builds them if they are missing or out of date.
provide_images() {
  CRONCORD_TEST_IMAGES=${CRONCORD_TEST_IMAGES:-$("$PYTHON_FOR_TESTS" -m tests.containers.build_images)}
  export CRONCORD_TEST_IMAGES
}
