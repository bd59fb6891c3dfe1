# Runs .ci/run, which holds all steps of CI. This workflow has not run on GitHub yet, so expect to adjust it.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # A run that is started by hand also runs each part of the release tier.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(github.event_name == 'workflow_dispatch' && '["", "simulator", "programs", "sizes"]' || '[""]') }}
    # These are the budgets of docs/internals/TESTING.md.
    timeout-minutes: ${{ matrix.part == '' && 40 || 60 }}
    # .ci/run installs packages of Debian 12 as root. The tests of the deployment files make network namespaces and
    # mount file systems, which takes a privileged container.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The test of the rolling upgrade builds the last release from its commit.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to the runner's user, and git refuses another user's repository.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # This step is optional. Without micromamba, .ci/run skips the tests that need Redis 8.8, Valkey, Kubernetes or
      # other versions of Node.js.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part != '' && format('--release {0}', matrix.part) || '' }}
