# Calls the test tiers of the Makefile. RELEASING.md describes the runners that they need.
name: Tests

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: make lint type unit PYTHON=python3.11

  check:
    # The tiers run as root on the project's own runners, so pull requests from forks get only the job above.
    if: ${{ !github.event.pull_request.head.repo.fork }}
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo --preserve-env=CI make check

  test:
    needs: check
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade tests install earlier commits.
          fetch-depth: 0
      - run: sudo --preserve-env=CI make test

  soak-parts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          parts="$(make --silent soak-parts | jq --raw-input . | jq --slurp --compact-output .)"
          echo "parts=$parts" >> "$GITHUB_OUTPUT"

  soak:
    needs: soak-parts
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.soak-parts.outputs.parts) }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0
      - run: sudo make soak "PART=$PART"
        env:
          PART: ${{ matrix.part }}
