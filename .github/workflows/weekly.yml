# The tests that ci.yml leaves out.
name: weekly
on:
  schedule: [{cron: "17 3 * * 1"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with: {path: symphony-fl}  # Flower rejects app folders with underscores in their names
      - uses: actions/setup-python@v5
        with: {python-version-file: symphony-fl/.python-version}
      - run: make test-all
        working-directory: symphony-fl
