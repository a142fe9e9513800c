#!/usr/bin/env bash
# pod_peer.sh DIR KUBECONFIG ARCHIVE...: runs containerd and a kubelet from the PATH as the node n1 until it is terminated.
# CNI_PATH names the directory of the CNI plugins. The archives are the only images, and must include the pause image.
#
# Both programs get new mount, PID, IPC and UTS namespaces and a cgroup root of their own, so that they leave nothing outside
# DIR, which also has their logs. The network namespace is the caller's, which must come from scripts/isolate.sh.
set -euo pipefail
shopt -s nullglob

node_address=198.19.255.1

# The root of each cgroup hierarchy.
hierarchies() { findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET; }

create_cgroups() {
  local root file
  for root in $(hierarchies); do
    mkdir "$root/$PEER_CGROUP"
    for file in cpuset.cpus cpuset.mems; do
      if [ -e "$root/$file" ]; then cat "$root/$file" >"$root/$PEER_CGROUP/$file"; fi
    done
  done
}

remove_cgroups() {
  local root
  for root in $(hierarchies); do
    if [ -d "$root/$PEER_CGROUP" ]; then find "$root/$PEER_CGROUP" -depth -type d -delete; fi
  done
}

# All processes of a PID namespace end with its first one, and `unshare` waits for that.
stop_namespaces() {
  trap '' INT TERM
  jobs -pr | xargs -r -I{} pgrep --parent {} | xargs -r kill -KILL || true
  wait
  remove_cgroups
}

# The kubelet sets these for the whole machine, unless it finds them set. It gets files with the values that it expects.
hide_sysctls() {
  local setting file
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
}

# Some paths below these directories are not configurable.
replace_directories() {
  mkdir -p lib log
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount -t tmpfs tmpfs /run

  # As on a host with systemd. The mounts were private until now, so nothing propagates to the machine.
  mount --make-rshared /
}

write_configuration() {
  # The settings for unprivileged users are the defaults since containerd 2.0. AppArmor profiles would be the machine's.
  cat >containerd.toml <<END
version = 2
disabled_plugins = [$(printf '"io.containerd.%s",' internal.v1.opt snapshotter.v1.{aufs,btrfs,devmapper,zfs})]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "raftsman.local/pause:1"
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "$CNI_PATH", conf_dir = "$PWD/cni" }
END

  mkdir -p cni
  cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "198.18.0.0/22", "routes": [{"dst": "0.0.0.0/0"}]}}
]}
END

  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
enableServer: false
healthzPort: 0
kubeAPIQPS: 1000
kubeAPIBurst: 1000
cgroupRoot: /$PEER_CGROUP
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
volumePluginDir: $PWD/plugins
clusterDomain: cluster.local
clusterDNS: [10.96.0.10]
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
crashLoopBackOff: {maxContainerRestartPeriod: 1s}
END

  # What 1.36 enables by default and 1.34 has behind a feature gate.
  if [[ $(kubelet --version) == *v1.34.* ]]; then
    echo "featureGates: {$(printf '%s: true, ' ContainerRestartRules EnvFiles HostnameOverride KubeletCrashLoopBackOffMax)}" >>kubelet.yaml
  fi
}

run_node() {
  local kubeconfig=$1 archive
  replace_directories
  hide_sysctls
  write_configuration
  hostname n1

  containerd --config containerd.toml >containerd.log 2>&1 &
  until [ -S /run/containerd/containerd.sock ]; do
    kill -0 $!
    sleep 0.2
  done
  for archive in "${@:2}"; do ctr --namespace k8s.io images import "$archive" >/dev/null; done

  kubelet --config kubelet.yaml --kubeconfig "$kubeconfig" --node-ip "$node_address" >kubelet.log 2>&1 &
  wait -n
}

if [ $$ -eq 1 ]; then
  cd "$1"
  run_node "${@:2}"
  exit 1
fi

"$(dirname "$0")/../../scripts/isolate.sh" --check || { echo "pod_peer.sh: run it under scripts/isolate.sh" >&2; exit 1; }
export PEER_CGROUP=raftsman-peer-$$
trap stop_namespaces EXIT

mkdir -p "$1"
create_cgroups
unshare --mount --pid --ipc --uts --mount-proc --kill-child "$0" "$@" 2>"$1/peer.log" &
wait $!
