name: Gate

on:
  push:
    branches: [main]
  pull_request:
  # With --release, which repeats the tests with more seeds and versions. The stage `tools` then also runs test:newest.
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
    inputs:
      release:
        description: Run with --release
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    name: ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        # The stages of .ci/run; a test compares the two lists.
        stage: [tests, static, slow, tools, package, windows, simulators, faults, upgrade]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      STAGE: ${{ matrix.stage }}
      FORM: ${{ (inputs.release || github.event_name == 'schedule') && '--release' || '' }}
    container:
      # .ci/run installs Debian's packages. Ubuntu has chromium only as a snap.
      image: node:26-bookworm
      # Tests wait for orphaned processes to end, which needs an init. They also mount small volumes and create
      # network namespaces.
      options: >-
        --init --shm-size 1g --cap-add SYS_ADMIN --cap-add NET_ADMIN --device /dev/fuse --security-opt apparmor=unconfined
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The stage `upgrade` builds an earlier commit.
          fetch-depth: 0
      # The runner's user owns the checkout, and git refuses the repository of another user.
      - run: chown -R "$(id -u):$(id -g)" .
      # For SeaweedFS and MinIO, and with --release for other versions of PostgreSQL.
      - if: matrix.stage == 'tools'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${FORM:+"$FORM"} "$STAGE"
