name: Long tests

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360  # the limit of GitHub's runners
    container:
      image: debian:12
      # The tests mount file systems, also from loop devices.
      options: --privileged --init --shm-size 2g --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        # The seeds and the soaks take hours, so each has its own job and time limit.
        arguments: [test-long --old-file=seeds --old-file=soaks, seeds, soaks]
    steps:
      - name: Install the programs that the tests need
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends btrfs-progs ca-certificates cron curl gcc git iproute2 \
            libc6-dev libfaketime make mmdebstrap procps python3-venv rpm systemd
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the upgrade tests take earlier releases from the history
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Test with the newest libraries instead of the lock file
        run: make ${{ matrix.arguments }} LOCK=
