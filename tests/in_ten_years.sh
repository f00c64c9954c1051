#!/usr/bin/env bash
# Runs a command with the wall clock ten years ahead, or at another date. Needs root and a C compiler.
#
#     tests/in_ten_years.sh .venv/bin/pytest -m 'not real_clock' tests/unit
#     tests/in_ten_years.sh --date '2040-02-29 23:59 UTC' .venv/bin/pytest tests/unit/web
#
# The command gets a private copy of /etc, whose ld.so.preload names support/system/shifted_clock.c's library.
# So the shift applies to all its descendants, whatever their user and environment, and to no other process.
# Install everything first: changes to /etc are lost, and the certificates of package indexes appear expired.
set -euo pipefail

fail() { echo "$0: $*" >&2; exit 2; }

if [ "${1-}" != --in-namespace ]; then
  [ "$(id -u)" = 0 ] || fail "needs root for a mount namespace: run it with sudo"
  command -v cc >/dev/null || fail "needs a C compiler: sudo apt-get install gcc libc6-dev"
  exec unshare --mount --propagation private "$BASH" "$0" --in-namespace "$@"
fi
shift

date='10 years'
if [ "${1-}" = --date ] && [ $# -ge 2 ]; then
  date=$2
  shift 2
fi
[ $# -gt 0 ] || fail "usage: $0 [--date DATE] COMMAND..."

checkout=$(cd "$(dirname "$0")/.." && pwd)
compiled=$checkout/croncord/node/compiled
shim=zygote-$(uname -m)
library=/etc/shifted_clock.so
[ ! -e $library ] || fail "the clock is already shifted"
unset UNSHIFTED_CLOCK
wanted=$(date --utc --date "$date" +%s)
build=(cc -std=gnu11 -O2 -s "-DSHIFT_SECONDS=$((wanted - $(date +%s)))" "$checkout/tests/support/system/shifted_clock.c")

work=$(mktemp -d)
remove_work() { umount "$work"; rmdir "$work"; }
mount -t tmpfs -o mode=700 none "$work"
trap remove_work EXIT

# The compiled shim is linked statically, so it loads no library. The command gets one with the shift built in.
if [ -e "$compiled/$shim" ]; then
  cp -a "$compiled" "$work/compiled"
  "${build[@]}" -DSTATIC -static -o "$work/compiled/$shim" "$compiled"/*.c
  chmod 755 "$work/compiled/$shim"
  mount --bind "$work/compiled" "$compiled"
fi

cp -a /etc "$work/etc"
"${build[@]}" -shared -fPIC -o "$work$library" -ldl
echo $library >>"$work/etc/ld.so.preload"
chmod 644 "$work$library" "$work/etc/ld.so.preload"
mount --bind "$work/etc" /etc
trap - EXIT
remove_work # the bind mounts keep the files until the last process has ended

seen=$(setpriv --reuid 65534 --regid 65534 --clear-groups env -i date +%s)
((wanted <= seen && seen < wanted + 600)) ||
  fail "the shift has no effect: the clock shows $(date --utc --date "@$seen"), not $(date --utc --date "@$wanted")"
echo "The clock is shifted to $(date --utc --date "@$seen" '+%F %R UTC')." >&2
exec "$@"
