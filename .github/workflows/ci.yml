name: CI

on:
  push:
    branches: [main]
    tags: ["v[0-9]*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The tests create namespaces, mounts and cgroups. The script installs its own dependencies.
      - name: Run all tests
        run: sudo --set-home --preserve-env=CI scripts/test.sh

  package:
    name: package (${{ matrix.arch }})
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        # package.sh builds only for the architecture that it runs on.
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The script installs the build dependencies only when it runs as root.
      - name: Build the archive and the Debian package
        run: sudo --set-home scripts/package.sh --out dist
      - name: Check that the third-party notices are complete
        run: |
          tar -xzOf dist/*.tar.gz --wildcards '*/THIRD-PARTY-NOTICES' >"$RUNNER_TEMP/notices"
          if grep '^INCOMPLETE:' "$RUNNER_TEMP/notices"; then exit 1; fi
      - uses: actions/upload-artifact@v4
        with:
          name: raftsman-linux-${{ matrix.arch }}
          path: dist/
          if-no-files-found: error
          compression-level: 0
