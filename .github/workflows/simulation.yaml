# Plays new random histories of failures every night, and tests the simulation itself. test/simulation/README.md says what
# to do if a job fails.
name: Simulation

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/setup-go@v7
        with: {go-version: "1.26", check-latest: true}
      - run: sudo scripts/needs.sh redis-server
      - run: make simulate FOR=40m
      - name: Compare the Lua script with its model on a new seed
        run: RATELIMIT_TEST_SEED=$GITHUB_RUN_ID go test ./scripts
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: findings, path: .cache/findings, include-hidden-files: true}

  strictness:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix: {target: [planted, tolerances]}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/setup-go@v7
        with: {go-version: "1.26", check-latest: true}
      - run: sudo scripts/needs.sh redis-server
      - run: make ${{ matrix.target }}
