# shellcheck shell=sh disable=SC2154
# checksum FILE: prints its SHA-256. Hashing a binary takes seconds on a small host, so results are kept in $checksums.
checksum() {
  identity=$(stat -L -c '%d %i %s %y' "$1")
  sum=$(grep -sF " $identity." "$checksums" | cut -d' ' -f1 | tail -n 1)
  if [ -z "$sum" ]; then
    sum=$(sha256sum <"$1" | cut -d' ' -f1)
    echo "$sum $identity." >>"$checksums"
  fi
  echo "$sum"
}
