# Lint and tests on a clean machine, as `bash .ci/run` does them anywhere.
name: ci
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
concurrency: {group: "${{ github.workflow }}-${{ github.ref }}", cancel-in-progress: true}
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: {path: symphony-fl}  # Flower rejects app folders with underscores in their names
      - uses: actions/setup-python@v5
        with: {python-version-file: symphony-fl/.python-version}
      - run: bash .ci/run
        working-directory: symphony-fl
