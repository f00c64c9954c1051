#!/usr/bin/env bash
# Prints the directory of a minimal Debian system, and builds it on first use. Needs root.
#
#   base-image.sh host|guest|container [SUITE]
#
# SUITE defaults to bookworm. Images are stored in CRONCORD_TEST_CACHE (/var/cache/croncord-tests).
# A change of the options below builds a new image. To get newer Debian packages, delete the image.
#
# With CRONCORD_TEST_VARIANT=server, hosts and guests also get what real servers have: needrestart in automatic mode
# (Ubuntu), unattended-upgrades, a mail transport, and pam_systemd in cron's stack (RHEL).
set -euo pipefail
. "$(dirname "$0")/common.sh"

# Installing the kernel's package would also build an initial RAM disk, which the guest does not need.
UNPACK_KERNEL='cd /tmp
apt-get download $(apt-cache depends linux-image-cloud-amd64 | sed -n "s/.*Depends: linux-image/linux-image/p")
dpkg --fsys-tarfile linux-image*.deb | tar -x --keep-directory-symlink -C /
depmod $(ls /lib/modules)
ln -sr /boot/vmlinuz-* /vmlinuz'

CONFIGURE_SERVER='echo "\$nrconf{restart} = q(a);" >/etc/needrestart/conf.d/automatic.conf
echo "session optional pam_systemd.so" >>/etc/pam.d/cron
echo localhost >/etc/mailname'
SERVER=(
  "--include=cron,libpam-systemd,needrestart,unattended-upgrades,exim4-daemon-light,bsd-mailx"
  "--customize-hook=chroot \"\$1\" sh -ec '$CONFIGURE_SERVER'"
)

kind=${1:-} suite=${2:-bookworm}
case $kind in
  host) options=(
    --variant=minbase
    "--include=systemd-sysv,dbus,python3,python3-venv,openssh-server,iproute2,iptables"
    "--include=procps,curl,sudo,ca-certificates,tzdata,e2fsprogs"
  ) ;;
  guest) options=(
    --variant=apt
    "--include=systemd-sysv,dbus,libpam-systemd,kmod,python3,cron,curl,jq,procps,passwd,tzdata"
    "--customize-hook=chroot \"\$1\" bash -eo pipefail -c '$UNPACK_KERNEL'"
  ) ;;
  container) options=(--variant=minbase) ;;
  *) usage ;;
esac
case ${CRONCORD_TEST_VARIANT:-minimal} in
  minimal) ;;
  server) [ "$kind" = container ] || options+=("${SERVER[@]}") ;;
  *) fail "CRONCORD_TEST_VARIANT must be minimal or server, not '$CRONCORD_TEST_VARIANT'." ;;
esac
image=$CACHE/images/$kind-$suite-$(sha256sum <<<"${options[*]}" | cut -c-8)

build() {
  local mirror setting
  need mmdebstrap
  echo "Building the base image $image" >&2
  # Use this machine's mirror and proxy. Without a mirror, mmdebstrap uses Debian's.
  mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Component: main' \
    "Release: $(. /etc/os-release && echo "${VERSION_CODENAME:-}")" | grep -m1 -E '^https?://.*/debian/$' || true)
  while read -r setting; do
    options+=("--aptopt=$setting")
  done < <(apt-config dump | grep -E '^Acquire::(https?::|Check-)')

  create_scratch
  contained mmdebstrap --mode=root --dpkgopt=force-unsafe-io "${options[@]}" "$suite" "$SCRATCH/root" \
    ${mirror:+"$mirror"} </dev/null >"$image.log" 2>&1 ||
    fail "mmdebstrap failed. $image.log ends with:"$'\n'"$(tail "$image.log")"
  rm -f "$SCRATCH"/root/etc/{resolv.conf,hostname}
  mv -T "$SCRATCH/root" "$image"  # only a complete image gets its name
}

need_root
mkdir -p "$CACHE"
install -d -m 700 "$CACHE/images"  # they contain setuid programs that get no updates
exec {lock}>"$image.lock"
flock "$lock"
[ -d "$image" ] || build
echo "$image"
