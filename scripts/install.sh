#!/usr/bin/env bash
# Installs, upgrades or removes raftsman on this machine; see usage below.
set -euo pipefail

usage() {
  cat <<'END'
Installs, upgrades or removes raftsman on this machine. An upgrade restarts neither pods nor the raftsman process:
run `raftsman upgrade` or `systemctl restart raftsman` to start the new binary.

  scripts/install.sh FROM         FROM: a binary, an archive from scripts/package.sh, or the URL of either
    --sha256 HEX                  expected checksum [default: read from FROM.sha256]; a URL requires a checksum
  scripts/install.sh --release URL  install this machine's archive from the release whose checksums are URL/SHA256SUMS
  scripts/install.sh --uninstall  remove the binary and its unit; run `raftsman reset` first to remove pods, rules and data
    --root DIR                    install into (or uninstall from) this directory, and start no service
    --prefix DIR                  prefix for the binary, shell completions and man pages [default: /usr/local]

The copy of this script that is attached to a release installs that release by default: curl -fsSL URL/install.sh | bash
END
}

# Empty if the script is piped into bash. In a function, it would name a file in the current directory.
script=${BASH_SOURCE[0]:-}
# scripts/release.sh sets this.
default_release=''
notices=(LICENSE NOTICE THIRD-PARTY-NOTICES SOURCE-OFFER)

fail() { echo "install.sh: $*" >&2; exit 1; }

# unit DIRECTORY NAME: prints a unit of an archive, or of the sources. Fails if neither has it.
unit() {
  local place
  for place in "$1" ${script:+"$(dirname "$script")"}; do
    if [ -f "$place/$2" ]; then
      sed "s|/usr/local/bin/raftsman|$prefix/bin/raftsman|" "$place/$2"
      return
    fi
  done
  return 1
}

# verify FILE SAYS: the file is what its checksum says; SAYS is a file with it, if there is one.
verify() {
  local wanted=$sha256
  [ -n "$wanted" ] || wanted=$(awk 'NR == 1 { print $1 }' "$2")
  [ "$(sha256sum "$1" | cut -d' ' -f1)" = "$wanted" ] || fail "checksum mismatch for $from (expected $wanted): download it again"
}

# fetch URL FILE
fetch() {
  if command -v curl >/dev/null; then
    curl -fsSL --retry 3 -o "$2" "$1"
  elif command -v wget >/dev/null; then
    wget -q -O "$2" "$1"
  else
    fail "curl or wget is required: install one, or download the archive and pass the file's path"
  fi
}

# run_binary FILE ARGUMENT...: package.sh names an emulator for a binary of another architecture.
run_binary() { ${RAFTSMAN_EMULATOR:+"$RAFTSMAN_EMULATOR"} "$@"; }

# select_archive DIR: sets `from` and `sha256` to the release's archive for this machine.
select_archive() {
  local architecture entry
  case $(uname -m) in
  x86_64) architecture=amd64 ;;
  aarch64) architecture=arm64 ;;
  *) fail "there is no release for $(uname -sm): raftsman runs on Linux, on amd64 or arm64" ;;
  esac

  fetch "$release/SHA256SUMS" "$1/SHA256SUMS" || fail "failed to download $release/SHA256SUMS: check the release's URL"
  entry=$(grep -E "^[0-9a-f]{64}  raftsman-[^/ ]+-linux-$architecture\.tar\.gz$" "$1/SHA256SUMS") ||
    fail "$release/SHA256SUMS lists no archive for $architecture: check the release's URL"
  [[ $entry != *$'\n'* ]] || fail "$release/SHA256SUMS lists several archives for $architecture: pass the URL of one instead"

  from=$release/${entry##* }
  sha256=${sha256:-${entry%% *}}
}

# obtain DIR: the directory DIR gets the program, and what came with it.
obtain() {
  local file=$from notice directory
  case $from in
  *://*)
    file=$1/fetched
    fetch "$from" "$file" || fail "failed to download $from"
    [ -n "$sha256" ] || fetch "$from.sha256" "$1/sha256" || fail "failed to download the checksum $from.sha256: pass --sha256 HEX"
    verify "$file" "$1/sha256"
    ;;
  *)
    [ -f "$file" ] || fail "file not found: $file"
    if [ -n "$sha256" ] || [ -f "$file.sha256" ]; then verify "$file" "$file.sha256"; fi
    ;;
  esac
  if head -c 4 "$file" | grep -aq ELF; then
    install -m 0755 "$file" "$1/raftsman"
    # In an unpacked archive, the notices are next to the binary.
    directory=$(dirname "$file")
    if [ -f "$directory/THIRD-PARTY-NOTICES" ]; then
      for notice in "${notices[@]}"; do [ ! -f "$directory/$notice" ] || cp "$directory/$notice" "$1"; done
    fi
  else
    tar -xzf "$file" -C "$1" --strip-components=1 --no-same-owner 2>/dev/null || fail "$from is neither a binary nor an archive from scripts/package.sh"
    [ -f "$1/raftsman" ] || fail "$from does not contain a raftsman binary"
  fi
  run_binary "$1/raftsman" --version >/dev/null || fail "$from does not run on this machine: check that it is built for $(uname -m)"
}

# place FROM TO: by another name first, for a running program can be replaced, but not overwritten.
place() {
  mkdir -p "$(dirname "$2")"
  install -m "${3:-0644}" "$1" "$2.new"
  mv -f "$2.new" "$2"
}

# systemd is to be told.
managed() { [ -z "$root" ] && [ -d /run/systemd/system ]; }

put() {
  local work shell file
  work=$(mktemp -d)
  # shellcheck disable=SC2064
  trap "rm -rf '$work'" EXIT
  [ -n "$from" ] || select_archive "$work"
  obtain "$work"
  for file in raftsman{,-routes}.service; do
    unit "$work" "$file" >"$work/$file.adapted" || fail "$file is missing: expected it in the archive or next to install.sh"
  done
  place "$work/raftsman" "$root$prefix/bin/raftsman" 0755
  for file in raftsman{,-routes}.service; do place "$work/$file.adapted" "$root$units/$file"; done
  # The previous version's notices do not describe this binary.
  for file in "${notices[@]}"; do
    if [ -f "$work/$file" ]; then place "$work/$file" "$root$documents/$file"; else rm -f "$root$documents/$file"; fi
  done
  for shell in "${!completions[@]}"; do
    run_binary "$work/raftsman" completion "$shell" >"$work/completion"
    place "$work/completion" "$root${completions[$shell]}"
  done
  mkdir "$work/man"
  run_binary "$work/raftsman" manual-pages "$work/man"
  for file in "$work"/man/*; do [ ! -f "$file" ] || place "$file" "$root$manual/${file##*/}"; done
  managed || return 0
  systemctl daemon-reload
  systemctl enable --quiet raftsman
  if [ -f /etc/raftsman/config.yaml ]; then
    # The unit has no start timeout; this one ends only the wait.
    timeout --foreground 90 systemctl start raftsman || true
    systemctl --no-pager --full --lines 5 status raftsman || fail "raftsman is installed, but its service has not started: see above"
  fi
}

next() {
  [ -z "$root" ] || return 0
  echo "$("$prefix/bin/raftsman" --version) is installed."
  if [ ! -f /etc/raftsman/config.yaml ]; then
    echo "To create a cluster of machines, run: raftsman deploy -f cluster.yaml"
    echo "To try a local cluster on this machine, run: raftsman up"
  elif ! managed; then
    echo "This machine does not run systemd: configure its service manager to start \"raftsman serve --config /etc/raftsman/config.yaml\","
    echo "and to stop only that process, so that pods keep running."
  fi
}

remove() {
  local file dir
  if managed && [ -f "$units/raftsman.service" ]; then systemctl disable --quiet --now raftsman; fi
  rm -f "$root$prefix/bin/raftsman" "$root$units"/raftsman{,-routes}.service "$root$manual"/raftsman.1 "$root$manual"/raftsman-*.1
  for file in "${notices[@]}"; do rm -f "$root$documents/$file"; done
  rmdir "$root$documents" 2>/dev/null || true
  for file in "${completions[@]}"; do
    rm -f "$root$file"
    dir=$(dirname "$root$file")
    # Of shells that are not there nothing else is in them.
    rmdir "$dir" "$(dirname "$dir")" 2>/dev/null || true
  done
  if managed; then systemctl daemon-reload; fi
  [ -z "$root" ] || return 0
  echo "raftsman was removed."
  if [ -f /etc/raftsman/config.yaml ]; then
    echo "This host's pods, network rules, keys and data remain. To remove them, install raftsman again and run: raftsman reset"
  fi
}

main() {
  from='' release='' sha256='' root='' prefix=/usr/local action=put
  while [ $# -gt 0 ]; do
    case $1 in
    -h | --help) usage; exit ;;
    --uninstall) action=remove; shift; continue ;;
    --sha256 | --root | --prefix | --release)
      [ $# -gt 1 ] || fail "$1 needs a value"
      case $1 in --sha256) sha256=$2 ;; --root) root=${2%/} ;; --prefix) prefix=${2%/} ;; --release) release=${2%/} ;; esac
      shift 2
      continue
      ;;
    -*) fail "unknown flag $1; see --help" ;;
    esac
    [ -z "$from" ] || fail "expected one binary, archive or URL, got $from and $1"
    from=$1
    shift
  done
  units=/etc/systemd/system
  # A package's own.
  [ "$prefix" != /usr ] || units=/lib/systemd/system
  manual=$prefix/share/man/man1
  documents=$prefix/share/doc/raftsman
  declare -gA completions=(
    [bash]=$prefix/share/bash-completion/completions/raftsman
    [zsh]=$prefix/share/zsh/site-functions/_raftsman
    [fish]=$prefix/share/fish/vendor_completions.d/raftsman.fish
  )
  [ "$prefix" != /usr ] || completions[zsh]=/usr/share/zsh/vendor-completions/_raftsman
  [ -n "$root" ] || [ "$(id -u)" = 0 ] || fail "must run as root"
  case $action in
  remove) [ -z "$from$release" ] || fail "--uninstall takes no file or release"; remove ;;
  put)
    [ -z "$from" ] || [ -z "$release" ] || fail "pass either $from or --release, not both"
    release=${release:-$default_release}
    [[ -z $release || $release == *://* ]] || fail "--release takes a URL such as https://HOST/PATH, not $release"
    [ -n "$from$release" ] || fail "specify a binary, an archive, the URL of either, or --release URL"
    put
    next
    ;;
  esac
}

main "$@"
