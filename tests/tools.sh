#!/usr/bin/env bash
# Installs the programs that groups of tests need, on Debian 12, and names every prerequisite that is still missing.
#
#   tests/tools.sh GROUP...
#
# The groups are `gate` and those of the release check. Programs that Debian lacks come from conda-forge. They go into
# build/tools, which the Makefile adds to the PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin
problems=() packages=() environments=()

debian() {
  for it in "$@"; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$it" 2>/dev/null)" = installed ] || packages+=("$it")
  done
}
# program NAME PACKAGE: other vendors also package this program, and Debian's package would replace theirs.
program() { command -v "$1" >/dev/null || debian "$2"; }
# conda DIRECTORY PACKAGE...
conda() { [ "$(cat "build/tools/$1/.installed" 2>/dev/null)" = "$*" ] || environments+=("$*"); }
# check PREREQUISITE COMMAND...
check() { "${@:2}" >/dev/null 2>&1 || problems+=("$1"); }

needs() {
  case $1 in
    gate)
      debian cron systemd openssh-server strace jq musl-tools nginx-light tinyproxy-bin libnss-wrapper libfaketime
      debian chromium-driver postgresql
      needs chromium
      needs podman
      conda python 'python>=3.14'
      needs helm ;;
    full | future)
      needs gate
      debian firefox-esr webkit2gtk-driver xvfb prometheus prometheus-alertmanager
      conda ntfy 'ntfy>=2.21'
      conda node nodejs=22.22 ;;
    slow)
      needs full
      debian btrfs-progs rpm
      program go golang-go
      check "a free loop device" losetup --find ;;
    seeds) ;;
    soaks) debian postgresql restic rsync logrotate python3-django python3-psycopg2 ;;
    rollout)
      debian systemd-container openssh-client
      needs chromium ;;
    hosts)
      debian systemd-container openssh-client e2fsprogs
      check "a free loop device" losetup --find ;;
    guest)
      debian qemu-system-x86 e2fsprogs
      check "an x86_64 machine" test "$(uname -m)" = x86_64 ;;
    kubernetes)
      needs podman
      needs helm
      debian containernetworking-plugins iptables
      program containerd containerd
      conda kubernetes kubernetes-{server,node,client}=1.34 etcd=3.4 coredns=1.8 ;;
    containers)
      needs podman
      debian podman-compose aardvark-dns uidmap slirp4netns iptables
      program dockerd docker.io
      conda compose docker-compose=5
      conda podman-5 podman=5 'runc>=1.3'
      check "a checkout and a Python that other users can read: make clean, then add PYTHON=/usr/bin/python3" \
        setpriv --reuid nobody env test -x "$PWD/.venv/bin/python" ;;
    chromium) debian chromium chromium-headless-shell fonts-dejavu-core ;;
    podman)
      debian podman runc catatonit netavark busybox-static docker-registry apache2-utils ;;
    helm) conda helm kubernetes-helm=4.2 vault=2.0 ;;
    *) echo "There is no group $1; see $0." >&2; exit 2 ;;
  esac
}

debian git make curl ca-certificates openssl gcc libc6-dev python3-venv mmdebstrap iproute2 procps
for group in "$@"; do needs "$group"; done
check "root, with the right to create namespaces and mounts" unshare --net --mount --pid --fork true
check "the whole git history: git fetch --unshallow" test ! -e .git/shallow
[ ${#environments[@]} = 0 ] || check "micromamba on the PATH, to install from conda-forge" command -v micromamba
if [ ${#problems[@]} -gt 0 ]; then
  printf 'The tests need %s.\n' "${problems[@]}" | sort -u >&2
  exit 1
fi

if [ ${#packages[@]} -gt 0 ]; then
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${packages[@]}"
fi
[ ${#environments[@]} -gt 0 ] || exit 0
printf '%s\n' "${environments[@]}" | sort -u | while read -ra words; do
  prefix=$PWD/build/tools/${words[0]}
  echo "Installing ${words[*]:1}"
  rm -rf "$prefix"
  micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "${words[@]:1}" </dev/null
  echo "${words[*]}" >"$prefix/.installed"
done
