# To publish a release, push the tag vVERSION for the version in Cargo.toml. This workflow runs the tests, builds both
# architectures and attaches all files. It refuses trial builds, modified sources, incomplete notices and files that
# reach GitHub's limit of 2 GiB.
#
# The notices describe the checkout and the machine that run scripts/package.sh. scripts/sources.sh must follow right
# after the build, because mirrors drop superseded versions. The source offer requires that the source archive stays
# available for three years after an image is withdrawn.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: scripts/release.sh "$GITHUB_REF_NAME"

  # Runs .ci/run.
  test:
    needs: version
    uses: ./.github/workflows/ci.yml

  build:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The cross build needs a mirror with both architectures, and the tests create namespaces and mounts.
    container:
      image: debian:12
      options: --privileged --init --cgroupns=host --volume /var/lib/raftsman --volume /tmp
    steps:
      # With git, the checkout is a repository, so the binary knows its commit. The upgrade makes the build link the libraries
      # whose sources the mirror has.
      - name: Prepare Debian
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -qq
          apt-get upgrade -qq
          apt-get install -qq --no-install-recommends ca-certificates curl git python3
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build the packages and container images
        run: |
          for arch in amd64 arm64; do
            scripts/package.sh --arch "$arch" --out dist
            dpkg-deb --extract dist/raftsman_*_"$arch".deb "/opt/$arch"
            scripts/container.sh --program "/opt/$arch/usr/bin/raftsman" --out dist
          done
      - name: Collect the sources of the packages and container images
        run: scripts/sources.sh dist
      - name: Test the packaged binaries
        env:
          RAFTSMAN: /opt/amd64/usr/bin/raftsman
          RAFTSMAN_ARM64: /opt/arm64/usr/bin/raftsman
        run: |
          scripts/isolate.sh scripts/package_test.sh "$RAFTSMAN"
          scripts/test.sh arm64
      - name: Check the files, and add install.sh and the checksums
        run: scripts/release.sh "$GITHUB_REF_NAME" dist "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - name: Check GitHub's size limit for release assets
        run: |
          if find dist -type f -size +$((2 ** 31 - 1))c | grep .; then
            echo "::error::Each release asset must be under 2 GiB. Split the files listed above."
            exit 1
          fi
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist/
          if-no-files-found: error
          compression-level: 0

  # Runs pods with the released amd64 binary.
  test-image:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: dist
      - name: Run a cluster and the sample from the image
        run: sudo --set-home scripts/test.sh container "$PWD"/dist/raftsman-*-image-amd64.tar

  # The only job that may write. It runs no code from the repository or its dependencies.
  publish:
    needs: [test, test-image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          if [[ $GITHUB_REF_NAME == *-* ]]; then prerelease=true; else prerelease=false; fi
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes --prerelease="$prerelease" ./*
