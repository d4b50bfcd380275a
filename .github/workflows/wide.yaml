# Runs each step of `make wide` as a job, every night and before a release.
name: Wide

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      without: {description: Steps to leave out, type: string}

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs: {steps: "${{ steps.list.outputs.steps }}"}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - id: list
        shell: bash
        env: {WITHOUT: "${{ inputs.without }}"}
        run: make list-wide | jq --raw-input --raw-output '"steps=\(split(" ") - (env.WITHOUT | split(" ")))"' >>"$GITHUB_OUTPUT"

  step:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix: {step: "${{ fromJSON(needs.list.outputs.steps) }}"}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false} # The tests of upgrades build the released commits.
      - uses: actions/setup-go@v7
        with: {go-version: "1.26", check-latest: true, cache-dependency-path: "**/go.sum"}
      - if: contains(fromJSON('["pods", "contour", "kubernetes", "subchart"]'), matrix.step)
        uses: mamba-org/setup-micromamba@v2
      # In a user namespace of a test, root has no privilege over the files of the runner.
      - run: mkdir -p ~/.cache ~/go && chmod a+rx ~ && chmod -R a+rwX . ~/.cache ~/go
      # The tests install packages, and start a Docker engine and network namespaces. FOR is the time of `make simulate`.
      - run: sudo --preserve-env env "PATH=$PATH" FOR=40m scripts/steps.sh ${{ matrix.step }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.step }}
          include-hidden-files: true
          path: |
            .cache/steps
            .cache/findings
            .cache/kubernetes/log
            **/testdata/fuzz
