name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: debian:12
      # The tests mount file systems and run Podman, whose storage cannot be on the container's overlay.
      options: --privileged --init --cgroupns host --shm-size 2g --volume /var/lib/containers --volume /tmp
    steps:
      - name: Install what the checkout and micromamba need
        run: apt-get update -q && apt-get install -y -q --no-install-recommends bzip2 ca-certificates curl git
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the upgrade tests take earlier releases from the history
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: tests/with_cgroup.sh .ci/run
