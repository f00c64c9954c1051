#!/usr/bin/env bash
# Tests container jobs, the image and the Compose file on each runtime of with-runtime.sh. Needs root.
#
#   tests/containers/run.sh [FILE or NODE_ID...] [pytest options]
#
# Paths are relative to the top of the repository. Without one, the whole suite runs.
# A directory, such as tests/unit or tests/cluster, selects only the container tests in it.
#
# CRONCORD_TEST_RUNTIMES  default: "podman podman-5 podman-rootless docker"
# CRONCORD_TEST_PODMAN_5  the directory of Podman 5's programs
# CRONCORD_TEST_BUILDER   podman or docker, to build on the registry's base image; see build_images.py
# CRONCORD_TEST_PACKAGE   the .deb for the images; default: built with `make deb`
# CRONCORD_TEST_IMAGES    a directory that `python -m tests.containers.build_images` has filled; default: built
# CRONCORD_TEST_PYTHON    a Python with the test requirements; default: .venv/bin/python
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/testbed/common.sh
need_python
runtimes=${CRONCORD_TEST_RUNTIMES:-podman podman-5 podman-rootless docker}

# Jobs and the image are tested in separate pytest calls, because each needs an empty Docker daemon.
job_tests=() image_tests=() options=()
select_path() {
  local files
  if [[ $1 == tests/containers* ]]; then
    image_tests+=("$1")
  elif [ -d "$1" ]; then
    files=$(grep -rlw --include='test_*.py' system.container_runtimes "$1" | sort) || fail "$1 has no container tests."
    mapfile -t -O ${#job_tests[@]} job_tests <<<"$files"
  else
    job_tests+=("$1")
  fi
}
while [ $# -gt 0 ]; do
  case $1 in
    -k | --deselect | --ignore | --ignore-glob) options+=("$1" "${2?$1 needs a value}"); shift ;;
    tests/* | ./tests/* | "$PWD"/tests/*) path=${1#"$PWD"/}; select_path "${path#./}" ;;
    *) options+=("$1") ;;
  esac
  shift
done
if [ -z "${job_tests[*]}${image_tests[*]}" ]; then
  for path in tests/{cluster,unit,containers}; do select_path "$path"; done
fi

# A missing program is reported before the long part.
for runtime in $runtimes; do tests/containers/with-runtime.sh "$runtime" true; done

[ ${#image_tests[@]} = 0 ] || provide_images
# The user of podman-rootless could not unpack the earlier releases.
"$PYTHON_FOR_TESTS" -c 'from tests.support.releases import releases; [it.source for it in releases()]'

create_scratch
trap 'exit 130' INT  # pytest handles SIGINT, so the shell would continue with the next call
NO_TESTS=5           # pytest's exit status; a selection may be empty in some calls, but not in all
status=$NO_TESTS
suite() {
  local result=0
  [ $# -gt 1 ] || return 0
  tests/containers/with-runtime.sh "$runtime" "$PYTHON_FOR_TESTS" -m pytest -m '' "${@:2}" "${options[@]}" |
    tee --ignore-interrupts "$SCRATCH/output" || result=$?
  case $result in
    0) [ $status = 1 ] || status=0 ;;
    "$NO_TESTS") ;;
    *) status=1 ;;
  esac
  echo "$runtime, $1: $(tail -1 "$SCRATCH/output" | tr -d =)" >>"$SCRATCH/summary"
}
for runtime in $runtimes; do
  suite "container jobs" "${job_tests[@]}"
  suite "the image" "${image_tests[@]}"
done
cat "$SCRATCH/summary"
! grep -qE '[0-9]+ skipped' "$SCRATCH/summary" || fail "a test was skipped: install what it lacks above."
exit $status
