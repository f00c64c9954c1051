#!/usr/bin/env bash
# Builds the wheel, the sdist, the Helm chart and all packages of HEAD into dist/release, with checksums: `make release`.
# The build runs in an archive of the commit with a new virtual environment, so ignored files cannot affect it.
set -euo pipefail
cd "$(dirname "$0")/../.."
umask 022
unset CRONCORD_BUILD_VERSION CRONCORD_COMPILED DPKG_DEB_COMPRESSOR_LEVEL MAKEFLAGS DEBIAN UBUNTU RHEL

fail() { echo "make release: $*" >&2; exit 1; }
need() { command -v "$1" >/dev/null || fail "$1 is missing. On Debian: sudo apt-get install $2"; }

need git git
need "${CC:-cc}" 'gcc libc6-dev'
need dpkg-deb dpkg
need rpmbuild rpm
[ -z "${WHEELHOUSE_ARCH:-}" ] || [ "$WHEELHOUSE_ARCH" = "$(uname -m)" ] ||
  fail "a release includes the compiled shim. Run this command on a host whose architecture is $WHEELHOUSE_ARCH."
[ -e .git ] || fail "this directory is not a git clone. Clone the repository, and check out the release."
changes=$(git status --porcelain --untracked-files=all)
[ -z "$changes" ] || fail "these files differ from the commit. Commit or remove them."$'\n'"$changes"

SOURCE_DATE_EPOCH=$(git rev-list -1 --timestamp HEAD | cut -d' ' -f1)
export SOURCE_DATE_EPOCH
output=$PWD/dist/release
rm -rf "$output"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git -c tar.umask=022 archive HEAD | tar -x -C "$work"
cd "$work"

build() { make --silent VENV=.venv "$@"; }
build wheel sdist
[[ $(.venv/bin/python -m zipfile --list dist/*.whl) == */compiled/zygote-* ]] ||
  fail "the shim did not compile. On Debian: sudo apt-get install gcc libc6-dev"
build --old-file=wheel deb DEBIAN=12
build --old-file=wheel deb DEBIAN=13
build --old-file=wheel deb UBUNTU=24.04
build --old-file=wheel deb UBUNTU=26.04
build --old-file=wheel rpm RHEL=9
build --old-file=wheel rpm RHEL=10

archive() {
  tar --create --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "$@" |
    gzip --no-name
}

# setuptools ignores SOURCE_DATE_EPOCH in an sdist, and stores the user's name.
sdist=$(basename dist/*.tar.gz .tar.gz)
tar -xzf "dist/$sdist.tar.gz"
archive "$sdist" >"dist/$sdist.tar.gz"

chart=croncord-chart-$(sed -n 's/^version: //p' deploy/helm/Chart.yaml)
archive --directory=deploy --transform='s/^helm/croncord/' helm >"dist/$chart.tgz"

cd dist
LC_ALL=C  # the order of the files
sha256sum croncord* >SHA256SUMS
mkdir -p "$output"
cp ./* "$output"
echo "$output:"
cat SHA256SUMS
