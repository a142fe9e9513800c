#!/usr/bin/env bash
# On three hosts with both roles, first all stores and then all masters hang for longer than a fencing lease. A fenced pod on
# each host must keep reaching a Service by its name, which needs the agents, their witnesses, DNS and the Service rules.
set -euo pipefail
scripts/isolate.sh --check

cluster=hung
dir=/var/lib/raftsman/$cluster
hosts=(m1 m2 m3)
outage_seconds=45
work=$(mktemp -d -p /var/tmp)
export KUBECONFIG=$dir/admin.kubeconfig

fail() { echo "FAILED  $*" >&2; exit 1; }

wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "timed out: $*"
    sleep 1
  done
}

clean_up() {
  "$RAFTSMAN" down --name $cluster >/dev/null
  if mountpoint --quiet "$work/disk"; then umount "$work/disk"; fi
  rm -rf --one-file-system "$work"
}

# Without the mount, fsfreeze would act on the machine's own file system.
freeze_disk() { mountpoint --quiet "$work/disk" && fsfreeze "$1" "$work/disk"; }

signal_masters() {
  local host
  for host in "${hosts[@]}"; do
    kill "-$1" "$(pgrep --parent "$(cat "$dir/$host/pid")" --full '^raftsman serve-master')"
  done
}

move_stores_to_disk() {
  local host
  truncate --size 4G "$work/image"
  mkfs.ext4 -q "$work/image"
  mount --mkdir -o loop "$work/image" "$work/disk"

  for host in "${hosts[@]}"; do
    "$RAFTSMAN" host stop --name $cluster "$host"
    mv "$dir/$host/store" "$work/disk/$host"
    ln -s "$work/disk/$host" "$dir/$host/store"
    "$RAFTSMAN" host start --name $cluster "$host"
  done
}

create_pods() {
  kubectl create service clusterip db --tcp=80
  kubectl create -f - <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db }, annotations: { raftsman.io/fencing: freeze } }
    spec:
      volumes: [{ name: out, hostPath: { path: $work/out, type: DirectoryOrCreate } }]
      containers:
      - name: main
        image: raftsman.local/busybox:1
        ports: [{ containerPort: 80, hostPort: 8080 }]
        volumeMounts: [{ name: out, mountPath: /out }]
        command:
        - sh
        - -c
        - |
          httpd -h /etc
          touch /out/started-\$HOSTNAME
          while [ -e /out/started-\$HOSTNAME ]; do
            if wget -qO /dev/null http://db/hosts; then echo >>/out/ok-\$HOSTNAME; else echo >>/out/failed; fi
            sleep 1
          done
END
  kubectl rollout status statefulset/db --timeout=120s
  kubectl wait --for=condition=raftsman.io/Protected pods --all --timeout=120s
}

accepts_writes() { kubectl --request-timeout=3s annotate --overwrite service db "written=$RANDOM"; }

pods_reach_service() {
  rm -f "$work"/out/ok-*
  wait_until ls "$work"/out/ok-db-{0,1,2}
}

# check_outage WHAT POD: POD's container exits at the end, and must be restarted.
check_outage() {
  rm -f "$work"/out/{failed,ok-*}
  if accepts_writes 2>/dev/null; then fail "$1 do not hang"; fi
  sleep $outage_seconds

  local responses
  responses=$(cat "$work"/out/ok-* | wc -l)
  pods_reach_service
  [ ! -e "$work/out/failed" ] || fail "requests failed while $1 hung"

  rm "$work/out/started-$2"
  wait_until test -e "$work/out/started-$2"
  echo "ok      while $1 hung, $responses requests succeeded, none failed, and a container was restarted"
}

trap 'freeze_disk --unfreeze 2>/dev/null || true; clean_up' EXIT
trap 'exit 143' TERM

"$RAFTSMAN" up --name $cluster --masters 3 --both-roles --nodes 0 --no-sample \
  --image-dir "$work" --image "$RAFTSMAN_IMAGES/busybox.tar" >/dev/null
move_stores_to_disk >/dev/null
wait_until kubectl wait --for=condition=Ready nodes --all
create_pods >/dev/null
pods_reach_service

freeze_disk --freeze
check_outage "the stores" db-0
freeze_disk --unfreeze
wait_until accepts_writes
pods_reach_service

signal_masters STOP
check_outage "the masters" db-1
signal_masters CONT
wait_until accepts_writes
