# Checks every push and pull request, and every tag before it is released. CONTRIBUTING.md says what the gate covers.
name: Gate

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix: {group: [test, compute, programs, timed]}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false} # The tests of upgrades build the released commits.
      - uses: actions/setup-go@v7
        with: {go-version: "1.26", check-latest: true, cache-dependency-path: "**/go.sum"}
      # In a user namespace of a test, root has no privilege over the files of the runner.
      - run: mkdir -p ~/.cache ~/go && chmod a+rx ~ && chmod -R a+rwX . ~/.cache ~/go
      # The tests install packages, and make network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.group }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: "steps-${{ matrix.group }}", path: .cache/steps, include-hidden-files: true}
