#!/usr/bin/env bash
# Times a volume's first backup, a second one without changes, and a restore, beside restic alone. Run as root.
#
#   scripts/bench-backup.sh CLASS [COUNTxSIZE...]     default: 10000x4K 100000x4K 1x400M 1x4G
#
# CLASS is local-path or replicated. Each COUNTxSIZE is a claim with that many files of random bytes; repeat one for more samples.
# Both sides read the same volume with a cold page cache, write a repository to a directory below TMPDIR (default /var/tmp), and
# restore into a new volume of the class. restic alone includes `init` in its first backup, and a sync in its restore. It finds
# that volume mounted, while raftsman also creates it.
#
# It measures the optimized build, or the binary that RAFTSMAN names, on a local cluster that it removes afterwards.
set -euo pipefail
shopt -s inherit_errexit
[ -z "${RAFTSMAN:-}" ] || RAFTSMAN=$(realpath -e "$(command -v "$RAFTSMAN" || echo "$RAFTSMAN")")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() { echo "bench-backup.sh: $*" >&2; exit 1; }
[[ ${1:-} =~ ^(local-path|replicated)$ ]] || fail "usage: scripts/bench-backup.sh local-path|replicated [COUNTxSIZE...]"
class=$1 workloads=("${@:2}")
[ $# -gt 1 ] || workloads=(10000x4K 100000x4K 1x400M 1x4G)
for workload in "${workloads[@]}"; do
  [[ $workload =~ ^[1-9][0-9]*x[1-9][0-9]*[KMG]$ ]] || fail "$workload is not like 10000x4K"
done
for tool in kubectl python3 restic; do command -v $tool >/dev/null || fail "$tool is missing"; done

images=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
if ! scripts/isolate.sh --check; then
  scripts/images.sh "$images" pause >&2
  RAFTSMAN=${RAFTSMAN:-$(scripts/build.sh --optimized)} exec scripts/isolate.sh scripts/bench-backup.sh "$@"
fi
: "${RAFTSMAN:?must name the binary in an isolated network}"

name=bench-bk
# Otherwise `down` would remove the user's cluster of that name.
[ ! -e /run/netns/$name-m1 ] || fail "a local cluster named $name already exists"
work=$(mktemp -d "${TMPDIR:-/var/tmp}/bench-backup.XXXXXX")
cluster=(--name "$name" --dir "$work/cluster")
trap '"$RAFTSMAN" down "${cluster[@]}" >&2 && rm -rf "$work"' EXIT
export KUBECONFIG=$work/cluster/admin.kubeconfig
export RESTIC_REPOSITORY=$work/alone RESTIC_PASSWORD_FILE=$work/passphrase RESTIC_CACHE_DIR=$work/cache

start_cluster() {
  local master
  "$RAFTSMAN" up "${cluster[@]}" --no-sample --image "$images/pause.tar"
  echo "correct horse battery staple" >"$work/passphrase"

  for master in m1 m2 m3; do
    echo "backup: {volumes: true, dir: '$work/backups', passphraseFile: '$work/passphrase'}" >>"$work/cluster/$master/config.yaml"
    "$RAFTSMAN" host stop "${cluster[@]}" $master
  done
  for master in m1 m2 m3; do "$RAFTSMAN" host start "${cluster[@]}" $master; done

  # It succeeds once there is a leader, and all masters have shown that they share the directory.
  for _ in {1..60}; do
    if "$RAFTSMAN" backup --volumes; then return; fi
    sleep 1
  done
  fail "the masters do not back up volumes"
}

# create_claim NAME BYTES
create_claim() {
  kubectl create --filename - >&2 <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: $1}
spec: {storageClassName: $class, accessModes: [ReadWriteOnce], resources: {requests: {storage: "$2"}}}
END
}

# mount_claim NAME: starts an idle pod on the claim, and prints the volume's directory on this machine.
mount_claim() {
  local node=$work/cluster/n1/node volume
  kubectl create --filename - >&2 <<END
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  containers: [{name: idle, image: "raftsman.local/pause:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: $1}}]
END
  kubectl wait --for=condition=Ready --timeout=10m "pod/$1" >&2

  volume=$(kubectl get "pvc/$1" --output 'jsonpath={.spec.volumeName}')
  if [ "$class" = replicated ]; then
    realpath -e "$node/replicated-mounts/$volume".*/mount
  else
    realpath -e "$node/local-path/$volume"
  fi
}

# delete_claim NAME: also waits for its volume, so that the disk holds one at a time.
delete_claim() {
  kubectl delete --timeout=10m "pod/$1" "pvc/$1" >&2
  for _ in {1..600}; do
    [ -n "$(kubectl get pv --output name)" ] || return 0
    sleep 1
  done
  fail "the volume of claim $1 was not deleted"
}

# fill DIRECTORY COUNT BYTES: a hundred files to a directory.
fill() {
  local first count
  for ((first = 0; first < $2; first += 100)); do
    count=$(($2 - first < 100 ? $2 - first : 100))
    mkdir -p "$1/files/$first"
    head -c $((count * $3)) /dev/urandom | split --bytes "$3" - "$1/files/$first/"
  done
}

digest() (cd "$1" && find files -type f -print0 | sort -z | xargs -0 cksum | cksum)

# seconds DIRECTORY COMMAND...: times the command, after the files below DIRECTORY have left the page cache.
seconds() {
  local start
  # The masters follow each backup of volumes with one of the objects, which must not count for the next command.
  sleep 3
  sync
  python3 - "$1" <<'END'
import os, sys
for directory, _, names in os.walk(sys.argv[1]):
    for name in names:
        with open(os.path.join(directory, name), "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
END

  start=$(date +%s%3N)
  "${@:2}" >&2
  awk -v ms=$(($(date +%s%3N) - start)) 'BEGIN { printf "%.2f", ms / 1000 }'
}

restic_backup() (cd "$1" && restic backup --quiet files)
restic_first_backup() { restic init --quiet && restic_backup "$1"; }
restic_restore() { restic restore --quiet latest --target "$1" && sync --file-system "$1"; }

# row WORKLOAD OPERATION RAFTSMAN_SECONDS RESTIC_SECONDS
row() {
  awk -v files="$1" -v operation="$2" -v ours="$3" -v alone="$4" \
    'BEGIN { printf "%-12s %-18s %10.2f %10.2f %7.2f\n", files, operation, ours, alone, ours / alone }'
}

# measure CLAIM COUNTxSIZE
measure() {
  local claim=$1 count=${2%x*} bytes capacity directory expected ours alone
  bytes=$(numfmt --from=iec "${2#*x}")
  # ext4 has an inode for every 16 KiB.
  capacity=$((count * (bytes + bytes / 8 + 20480) + (256 << 20)))

  create_claim "$claim" $capacity
  directory=$(mount_claim "$claim")
  fill "$directory" "$count" "$bytes"
  expected=$(digest "$directory")

  alone=$(seconds "$directory" restic_first_backup "$directory")
  ours=$(seconds "$directory" "$RAFTSMAN" backup --volumes)
  row "$2" "first backup" "$ours" "$alone"

  alone=$(seconds "$directory" restic_backup "$directory")
  ours=$(seconds "$directory" "$RAFTSMAN" backup --volumes)
  row "$2" "unchanged backup" "$ours" "$alone"
  delete_claim "$claim"

  # Each of raftsman's jobs starts without restic's cache.
  rm -rf "$RESTIC_CACHE_DIR"
  create_claim "$claim-alone" $capacity
  directory=$(mount_claim "$claim-alone")
  alone=$(seconds "$RESTIC_REPOSITORY" restic_restore "$directory")
  delete_claim "$claim-alone"
  rm -rf "$RESTIC_REPOSITORY"

  ours=$(seconds "$work/backups/volumes" "$RAFTSMAN" restore --claim "$claim")
  directory=$(mount_claim "$claim")
  [ "$(digest "$directory")" = "$expected" ] || fail "the restored files of $2 differ"
  delete_claim "$claim"
  row "$2" restore "$ours" "$alone"
}

start_cluster >&2
printf '%-12s %-18s %10s %10s %7s\n' FILES OPERATION 'raftsman s' 'restic s' RATIO >"$work/results"
for index in "${!workloads[@]}"; do measure "data-$index" "${workloads[index]}" >>"$work/results"; done

cat "$work/results"
echo "Class $class on $(nproc) CPUs; $("$RAFTSMAN" version --client); $(restic version)"
