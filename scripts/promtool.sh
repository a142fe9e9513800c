#!/usr/bin/env bash
# Runs promtool: the one on the PATH, or else that of the package `prometheus`. The package is unpacked, not installed, because
# installing it would start a server.
#
#   scripts/promtool.sh ARGUMENT...
set -euo pipefail
if command -v promtool >/dev/null; then exec promtool "$@"; fi

cache=$HOME/.cache/raftsman/promtool
if [ ! -x "$cache/promtool" ]; then
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/work.XXXXXX")
  trap 'rm -r "$work"' EXIT
  (cd "$work" && apt-get -qq -o APT::Sandbox::User=root download prometheus) ||
    { echo "promtool.sh: failed to download the package prometheus: run apt-get update, or put promtool on the PATH" >&2; exit 1; }
  dpkg-deb --extract "$work"/prometheus_*.deb "$work/files"
  mv "$work/files/usr/bin/promtool" "$cache/promtool"
fi
"$cache/promtool" "$@"
