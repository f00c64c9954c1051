#!/usr/bin/env bash
# Runs a Bash script as root in a Debian virtual machine with its own kernel, systemd and cgroup v2. Needs root.
#
#   guest.sh SUITE PACKAGE.deb SCRIPT [FILE...]
#
# SUITE is bookworm or trixie. The package is installed, its service is enabled, and the files are in /root.
# The guest has one CPU and no network. It uses KVM if it can, and emulation otherwise.
#
# The script starts at each boot, with this command's standard input and output. Input that arrives earlier is lost.
# The script does not wait for services; for that, use `systemctl is-system-running --wait`. Exit with 100 to reboot.
#
# The exit status is the script's, 124 after the timeout, or 125 if the guest stopped before the script finished.
#
# CRONCORD_TEST_GUEST_SECONDS  the timeout for all boots together; default: 1800
# CRONCORD_TEST_VARIANT        `server` adds what real servers have; see base-image.sh
set -euo pipefail
. "$(dirname "$0")/common.sh"

[ $# -ge 3 ] || usage
suite=$1 package=$2 script=$3 files=("${@:4}")
seconds=${CRONCORD_TEST_GUEST_SECONDS:-1800}

create_disk() {
  local root=$SCRATCH/root
  cp -a --reflink=auto "$base" "$root"
  cp "$package" "$root/package.deb"
  cp "$script" "$root/script"
  [ ${#files[@]} = 0 ] || cp -rL "${files[@]}" "$root/root"
  echo guest >"$root/etc/hostname"
  echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
  tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
  echo DefaultTimeoutStartSec=400 >>"$root/etc/systemd/system.conf"  # emulation is slow
  rm -f "$root"/etc/systemd/system/timers.target.wants/*

  # The serial ports are the console, the script's input and output, and its exit status.
  cat >"$root/run-script" <<'END'
(stty raw -echo; bash /script) <>/dev/ttyS1 >&0 2>&0
status=$?
stty -F /dev/ttyS1 raw  # waits until the output is sent
[ $status != 100 ] || exec systemctl reboot
echo $status >/dev/ttyS2
exec systemctl poweroff --force --force
END
  cat >"$root/etc/systemd/system/test-script.service" <<'END'
[Service]
ExecStart=/bin/bash /run-script
User=root
WorkingDirectory=/root
OOMPolicy=continue
[Install]
WantedBy=multi-user.target
END
  contained env -i PATH=/usr/sbin:/usr/bin chroot "$root" sh -ec '
    dpkg --install /package.deb
    systemctl enable croncord test-script
    systemctl mask getty.target' </dev/null >"$SCRATCH/install.log" 2>&1 ||
    fail "cannot install $package on $suite:"$'\n'"$(tail "$SCRATCH/install.log")"
  mkfs.ext4 -q -d "$root" "$SCRATCH/disk" 2G >/dev/null
}

fail_with_console() {
  echo "${0##*/}: $2 The console ends with:" >&2
  tail -n 40 "$SCRATCH/console" >&2 || true
  exit "$1"
}

need_root
need qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs
[ "$(uname -m)" = x86_64 ] || fail "needs an x86_64 machine."
[[ $seconds =~ ^[1-9][0-9]*$ ]] || fail "CRONCORD_TEST_GUEST_SECONDS must be a positive integer, not '$seconds'."
for path in "${@:2}"; do [ -e "$path" ] || fail "$path does not exist."; done
base=$("$TESTBED/base-image.sh" guest "$suite")
create_scratch
create_disk

accelerators=(-accel tcg)
# Some virtual machines offer KVM without hardware support, and Debian's kernel then hangs at boot.
if [ -w /dev/kvm ] && grep -qwE 'vmx|svm' /proc/cpuinfo; then accelerators=(-accel kvm -accel tcg); fi
# With random addresses, the emulator translates a program again each time it starts.
faster='norandmaps mitigations=off tsc=reliable init_on_alloc=0'
# The cloud kernel has NVMe and ext4 built in, so it needs no initial RAM disk.
# --pdeathsig ends the guest with this script, and --foreground keeps it in the caller's process group.
qemu_status=0
setpriv --pdeathsig TERM timeout --foreground --kill-after 10 "$seconds" \
  qemu-system-x86_64 "${accelerators[@]}" -smp 1 -m 1500 -nic none -display none -monitor none \
  -kernel "$base/vmlinuz" -append "root=/dev/nvme0n1 rootwait rw console=ttyS0 no_timer_check quiet $faster" \
  -drive "file=$SCRATCH/disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=1 \
  -serial "file:$SCRATCH/console" -serial stdio -serial "file:$SCRATCH/status" || qemu_status=$?

case $qemu_status in
  0) ;;
  124) fail_with_console 124 "the guest did not finish in $seconds s." ;;
  *) fail_with_console 125 "QEMU failed with status $qemu_status." ;;
esac
status=$(tr -cd 0-9 <"$SCRATCH/status")
[ -n "$status" ] || fail_with_console 125 "the guest stopped before the script finished."
exit "$status"
