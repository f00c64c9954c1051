#!/usr/bin/env bash
# Debian 12 test hosts on this machine: the default of CRONCORD_TEST_HOSTS. Needs root.
#
#   hosts.sh up [N]                 boot node1 to nodeN (default: 3), and write an Ansible inventory
#   hosts.sh down                   delete all hosts and their network
#   hosts.sh list                   print the name, IP address and state of each host
#   hosts.sh ssh NODE COMMAND...    run a command on a host as root
#   hosts.sh exec COMMAND...        run a command on this machine, in the hosts' network
#   hosts.sh cut NODE NODE          drop all packets between two hosts
#   hosts.sh heal                   remove all cuts
#   hosts.sh kill|boot NODE         kill all processes of a host, or start it again
#   hosts.sh pause|resume NODE      stop or continue all processes of a host
#
# Each host is a systemd-nspawn container with its own systemd, sshd and IP address. The hosts share a
# network namespace without a route to the outside, so copy in what you want to install.
# For a second set of hosts at the same time, set CRONCORD_TEST_LAB to any name.
# With CRONCORD_TEST_VARIANT=server, new hosts get what real servers have; see base-image.sh.
set -euo pipefail
shopt -s nullglob
. "$(dirname "$0")/common.sh"

NAME=croncord-lab-$(sha256sum <<<"$LAB" | cut -c-8)
SUBNET=10.77.0
MAX_HOSTS=30
BOOT_SECONDS=180
KEY=$LAB/id_ed25519
SSH_OPTIONS=(-F /dev/null -o IdentitiesOnly=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null)
IN_NETWORK=(nsenter "--net=/run/netns/$NAME" --)
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
# Ansible reuses SSH connections by IP address, and every set of hosts has the same addresses.
export ANSIBLE_SSH_CONTROL_PATH_DIR=/run/$NAME

address() { echo "$SUBNET.$((10 + ${1#node}))"; }
names() { local path; for path in "$LAB"/hosts/node*; do echo "${path##*/}"; done | sort -V; }
need_host() { [[ $1 =~ ^node[0-9]+$ && -d $LAB/hosts/$1 ]] || fail "there is no host '$1'. Run: $0 list"; }
on_host() {
  "${IN_NETWORK[@]}" ssh -o LogLevel=ERROR -o BatchMode=yes -o ConnectTimeout=10 -i "$KEY" "${SSH_OPTIONS[@]}" \
    "root@$(address "$1")" "${@:2}"
}

# A host is identified by its cgroup. Unlike a stored process ID, that cannot come to mean another program.

has_systemd() { [ -d /run/systemd/system ]; }
scope() { echo "$NAME-$1.scope"; }

# Prints the host's cgroup in each hierarchy that systemd tracks processes with: two in hybrid mode, else one.
cgroups() {
  local root slice=
  ! has_systemd || slice=machine.slice/
  for root in /sys/fs/cgroup{,/unified,/systemd}; do
    [ ! -e "$root/cgroup.procs" ] || echo "$root/$slice$(scope "$1")"
  done
}

processes() {
  local group
  for group in $(cgroups "$1"); do
    find "$group" -name cgroup.procs -exec cat {} + 2>/dev/null || true
  done | sed '/^0$/d' | sort -nu  # 0 is a process in another PID namespace
}

is_up() { [ -n "$(processes "$1")" ]; }
send_signal() {
  local pids
  mapfile -t pids < <(processes "$2")
  kill "-$1" "${pids[@]}" 2>/dev/null || true
}
pause() { send_signal STOP "$1"; send_signal STOP "$1"; }  # twice, for processes that were forked meanwhile

try_power_off() {
  local group
  send_signal KILL "$1"
  ! is_up "$1" || return 1
  if has_systemd; then
    systemctl stop "$(scope "$1")" 2>/dev/null || true
  fi
  for group in $(cgroups "$1"); do
    [ ! -d "$group" ] || find "$group" -type d -delete 2>/dev/null || return 1
  done
}

power_off() {
  send_signal STOP "$1"  # no process may react to the end of another
  retry 60 try_power_off "$1" || fail "$1 still has processes after SIGKILL: $(processes "$1" | xargs)"
}

# Replaces the calling subshell with the host.
exec_host() {
  local group launcher=()
  if has_systemd; then
    launcher=(systemd-run --quiet --scope --collect --slice=machine.slice "--unit=$(scope "$1")"
      --property=Delegate=yes --property=TasksMax=infinity)
  else
    for group in $(cgroups "$1"); do
      mkdir "$group"
      echo $BASHPID >"$group/cgroup.procs"
    done
  fi
  # A killed systemd-nspawn leaves files and mounts in this directory, so each boot gets its own.
  exec setsid "${launcher[@]}" "${IN_NETWORK[@]}" unshare --mount --propagation slave sh -ec \
    "mount --mkdir -t tmpfs tmpfs /run/systemd/nspawn
     exec systemd-nspawn --quiet --boot --register=no --keep-unit --machine=$1 --directory=. \
       --network-bridge=lab --settings=no --link-journal=no --resolv-conf=off --timezone=off"
}

power_on() {
  ! is_up "$1" || return 0
  power_off "$1"
  "${IN_NETWORK[@]}" ip link delete "vb-$1" 2>/dev/null || true  # the kernel removes it only after a delay
  (cd "$LAB/hosts/$1"; exec_host "$1") </dev/null >"$LAB/$1.log" 2>&1 &
  retry 30 is_up "$1" || fail_boot "$1" "did not start"
}

fail_boot() { fail "$1 $2. $LAB/$1.log ends with:"$'\n'"$(tail "$LAB/$1.log")"; }
answers() {
  is_up "$1" || fail_boot "$1" "stopped while it booted"
  on_host "$1" true </dev/null 2>/dev/null
}
wait_for_ssh() { retry $BOOT_SECONDS answers "$1" || fail_boot "$1" "did not accept SSH in $BOOT_SECONDS s"; }

create_network() {
  if ! "${IN_NETWORK[@]}" true 2>/dev/null; then
    rm -f "/run/netns/$NAME"
    ip netns add "$NAME"
  fi
  ip -n "$NAME" link show lab >/dev/null 2>&1 || ip -n "$NAME" link add lab type bridge
  ip -n "$NAME" address replace "$SUBNET.1/24" dev lab
  # Without a fixed MAC address, the bridge changes it when a host is killed.
  ip -n "$NAME" link set lab address 02:00:00:00:00:01 up
  ip -n "$NAME" link set lo up
}

create_host() {
  local host=$1 base=$2 root=$LAB/hosts/partial number
  rm -rf "$root"
  cp -a --reflink=auto "$base" "$root"
  echo "$host" >"$root/etc/hostname"
  {
    echo "127.0.0.1 localhost $host"
    for number in $(seq $MAX_HOSTS); do echo "$(address "node$number") node$number"; done
  } >"$root/etc/hosts"
  : >"$root/etc/machine-id"
  install -D -m 600 "$KEY.pub" "$root/root/.ssh/authorized_keys"
  printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\n' "$(address "$host")" \
    >"$root/etc/systemd/network/10-host0.network"
  ln -sf /lib/systemd/system/systemd-networkd.service "$root/etc/systemd/system/multi-user.target.wants/"
  rm -f "$root"/etc/systemd/system/timers.target.wants/*
  mv -T "$root" "$LAB/hosts/$host"
}

inventory() {
  local host
  echo "[croncord]"
  for host in $(names); do echo "$host ansible_host=$(address "$host")"; done
  cat <<END
[croncord:vars]
ansible_user=root
ansible_ssh_private_key_file=$KEY
ansible_ssh_common_args=${SSH_OPTIONS[*]}
ansible_python_interpreter=/usr/bin/python3
END
}

up() {
  local base host
  [[ $1 =~ ^[1-9][0-9]?$ && $1 -le $MAX_HOSTS ]] || fail "the number of hosts must be 1 to $MAX_HOSTS, not '$1'."
  need systemd-nspawn:systemd-container ip:iproute2 ssh:openssh-client
  [ -n "$(cgroups node1)" ] || fail "needs cgroups at /sys/fs/cgroup."
  base=$("$TESTBED/base-image.sh" host)
  install -d -m 700 "$LAB" "$LAB/hosts"
  [ -s "$KEY.pub" ] || { rm -f "$KEY"; ssh-keygen -q -t ed25519 -N '' -f "$KEY"; }
  create_network
  for host in $(seq -f node%g "$1"); do
    [ -d "$LAB/hosts/$host" ] || { power_off "$host"; create_host "$host" "$base"; }
    power_on "$host"
  done
  for host in $(seq -f node%g "$1"); do wait_for_ssh "$host"; done
  inventory >"$LAB/inventory.ini"
  echo "inventory: $LAB/inventory.ini"
}

down() {
  local host
  for host in $(names); do power_off "$host"; done
  # An interrupted tests/hosts/losing_disks.sh leaves its disks mounted here.
  while mountpoint -q "$LAB/hosts"; do umount --lazy "$LAB/hosts"; done
  [ ! -e "/run/netns/$NAME" ] || ip netns delete "$NAME"
  rm -rf "$ANSIBLE_SSH_CONTROL_PATH_DIR"
  # Renamed first, so that an interruption leaves no half-deleted host.
  rm -rf --one-file-system "$LAB.deleted"
  [ ! -d "$LAB" ] || mv -T "$LAB" "$LAB.deleted"
  rm -rf --one-file-system "$LAB.deleted"
}

[ $# -gt 0 ] || usage
need_root
case $1 in ssh | cut | kill | boot | pause | resume) need_host "${2:-}" ;; esac
case $1 in
  up) up "${2:-3}" ;;
  down) down ;;
  list) for host in $(names); do echo "$host $(address "$host") $(is_up "$host" && echo up || echo down)"; done ;;
  ssh) on_host "${@:2}" ;;
  exec) exec "${IN_NETWORK[@]}" "${@:2}" ;;
  cut)
    need_host "${3:-}"
    on_host "$2" iptables -A INPUT -s "$(address "$3")" -j DROP
    on_host "$3" iptables -A INPUT -s "$(address "$2")" -j DROP ;;
  heal) for host in $(names); do ! is_up "$host" || on_host "$host" iptables -F INPUT; done ;;
  kill) power_off "$2" ;;
  boot) power_on "$2"; wait_for_ssh "$2" ;;
  pause) is_up "$2" || fail "$2 is down."; pause "$2" ;;
  resume) send_signal CONT "$2" ;;
  *) usage ;;
esac
