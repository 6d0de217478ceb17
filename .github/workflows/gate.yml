name: Gate

on:
  push:
    branches: [main]
  pull_request:
  # With --release, so that a test which only that form runs does not fail unnoticed until the next release.
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
    inputs:
      release:
        description: Add the stages of --release
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      FORM: ${{ (inputs.release || github.event_name == 'schedule') && '--release' || '' }}
    container:
      # .ci/run installs Debian's packages. Ubuntu has chromium only as a snap.
      image: node:24-bookworm
      # Tests wait for orphaned processes to end, which needs an init. They also mount small volumes and create
      # network namespaces.
      options: >-
        --init --shm-size 1g --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The runner's user owns the checkout, and git refuses the repository of another user.
      - run: chown -R "$(id -u):$(id -g)" .
      - if: env.FORM == '--release'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${FORM:+"$FORM"}
