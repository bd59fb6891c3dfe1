# CI has fixed seeds, so it can't tell a test that holds from one that is lucky. This workflow runs the simulated files
# with a new seed each night. docs/internals/TESTING.md says what to do with a failure.
name: New seeds

on:
  schedule:
    - cron: '23 2 * * *'
  workflow_dispatch:
    inputs:
      seed:
        description: The TEST_SEED to repeat. Without it, the run draws a new one.

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: node:26-bookworm
    env:
      GIVEN_SEED: ${{ inputs.seed }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The simulator needs no native package.
      - run: npm ci --ignore-scripts
      - name: Draw a seed
        run: echo "TEST_SEED=${GIVEN_SEED:-$(node -p 'crypto.randomInt(1000, 2 ** 30)')}" | tee -a "$GITHUB_ENV"
      - run: npm test -- --simulated
      - if: ${{ !cancelled() }}
        run: npm run test:long -- --simulated
