name: Release check

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release-check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360  # the limit of GitHub's runners
    container:
      image: debian:12
      # The tests mount file systems, also from new loop devices, and start containers with their own cgroups.
      # Their storage cannot be on this container's overlay.
      options: >-
        --privileged --init --cgroupns host --volume /dev:/dev
        --volume /tmp --volume /var/tmp --volume /var/lib/containers --volume /var/cache/croncord-tests
    strategy:
      fail-fast: false
      matrix:
        group: [full, future, slow, seeds, soaks, guest, rollout, hosts, kubernetes, containers]
    steps:
      - name: Install what the checkout, micromamba and make need
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends bzip2 ca-certificates curl gcc git libc6-dev make python3-venv
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the upgrade tests take earlier releases from the history
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Test with the newest libraries instead of the lock file
        run: make release-check STEPS=${{ matrix.group }} LOCK=
      - name: Run the soaks at their whole length, which is too long for a step
        if: ${{ !cancelled() && matrix.group == 'soaks' }}
        run: make soaks LOCK=
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: logs-${{ matrix.group }}
          path: build/release-check
