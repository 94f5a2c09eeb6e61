name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Each part of test-release is a separate job, because together they could exceed the time limit.
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      commands: ${{ steps.list.outputs.commands }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash # enables pipefail
        run: |
          { make list-parts | sed 's/^/make test-release PART=/'; echo .ci/run long-race; echo make sim-failover; } |
            jq -Rnr '"commands=\([inputs])"' >>"$GITHUB_OUTPUT"

  test:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.list.outputs.commands) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # Use a privileged Debian container, because the tests install Debian packages and create namespaces as root.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --volume /var/tmp # the lab machines need a directory that is not on overlayfs
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # fetch the full history, because TestNeighbouringReleases builds an older commit
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: scripts/ci/setup.sh tools
      - run: ${{ matrix.command }}

  # Each failed seed prints the command that reproduces it.
  new-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make sim

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make fuzz FUZZTIME=60s
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz/" # go test writes the failing input next to the committed ones

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make vulncheck
