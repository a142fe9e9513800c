# The lanes that are too long for each push, and the advisories, which change without a commit. See docs/testing.md.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - name: Check the dependencies for known vulnerabilities
        run: sudo --set-home scripts/dependencies.sh advisories

  # Each lane gets a machine of its own, because their time limits assume an idle one.
  lane:
    name: ${{ matrix.lane }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # `conda` names the third-party programs that a lane needs from conda-forge.
        include:
          - lane: upgrade
          - lane: formats
          - lane: deploy
          - lane: networks
          - lane: operator
          - lane: explore
          - lane: pod-faults
          - lane: blocks
          - lane: volumes
          - lane: tenants
          - lane: federation
          - lane: postgres
          - lane: endurance
          - lane: container
          - lane: cargo-install
          - lane: s3
            conda: seaweedfs
          - lane: opensearch
            conda: opensearch
          - lane: ecosystem
            conda: prometheus traefik
          - lane: differential api
            conda: kubernetes-server=1.34 kubernetes-client=1.34 etcd
          - lane: differential controllers
            conda: kubernetes-server=1.34 kubernetes-client=1.34 etcd
          - lane: differential pods
            conda: kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 etcd
          - lane: differential gateway
    env:
      PROGRAMS: /opt/programs
    steps:
      # `upgrade` and `formats` build earlier releases from the history.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - name: Install the lane's programs
        if: matrix.conda
        env:
          PACKAGES: ${{ matrix.conda }}
        run: |
          read -ra packages <<<"$PACKAGES"
          sudo --set-home micromamba create --quiet --yes --prefix "$PROGRAMS" --override-channels --channel conda-forge "${packages[@]}"
      - name: Run the lane
        env:
          LANE: ${{ matrix.lane }}
          DIFFERENTIAL_OPTIONS: --full
        run: |
          read -ra lane <<<"$LANE"
          sudo --set-home git config --global --add safe.directory '*'
          sudo --set-home --preserve-env=CI,DIFFERENTIAL_OPTIONS env PATH="$PROGRAMS/bin:$(sudo printenv PATH)" \
            RAFTSMAN_OPENSEARCH="$PROGRAMS" RAFTSMAN_ECOSYSTEM="$PROGRAMS" scripts/test.sh "${lane[@]}"

  # These lanes build their guests from the machine's mirror, which must be Debian's.
  guest:
    name: ${{ matrix.lane }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        lane: [vm, arm64]
    container:
      image: debian:12
      options: --privileged --init --cgroupns=host --volume /var/lib/raftsman --volume /tmp
    steps:
      # With git, the checkout is a repository, from which `vm` builds the previous release.
      - name: Prepare Debian
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends ca-certificates curl git iproute2 python3
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Run the lane
        env:
          LANE: ${{ matrix.lane }}
        run: scripts/test.sh "$LANE"
