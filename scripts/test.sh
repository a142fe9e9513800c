#!/usr/bin/env bash
# Runs raftsman's tests on the trial build, without a route off this machine. Run as root; it installs what it needs.
#
#   scripts/test.sh                  unit and integration tests, a short simulation, and a cluster through a leader kill,
#                                    a node loss and a restore
#   scripts/test.sh full [STAGE...]  the rest, on an idle machine: timing, dashboard, simulation, lints, packages, e2e, chaos
#   scripts/test.sh all              both
#   scripts/test.sh unit             both, without the local clusters
#   scripts/test.sh smoke            only the cluster of the first command
#   scripts/test.sh quick [REVISION] format, clippy and the tests of the crates that changed
#
# Lanes that `all` does not include:
#
#   upgrade              from the previous release, or the binary in RAFTSMAN_PREVIOUS: host by host under load, and back
#   formats              the directories and backups of each earlier release, and the way from 0.1 through 0.2.0
#   s3                   backups, also of PostgreSQL, to SeaweedFS, whose `weed` is on the PATH or in RAFTSMAN_WEED
#   opensearch           log shipping to OpenSearch, from the conda environment in RAFTSMAN_OPENSEARCH
#   ecosystem            Patroni, and Prometheus and Traefik from the conda environment in RAFTSMAN_ECOSYSTEM
#   postgres             PostgreSQL on a network volume loses its node
#   tenants              one tenant goes to its limits while another works
#   pod-faults           the effect and the end of each fault on a pod
#   federation           Helm releases on three clusters under constant requests
#   explore [NAME...]    `raftsman chaos explore` on applications with planted weaknesses, and on real databases
#   networks [NAME...]   the tutorial on four networks: layer2, routed, small-mtu, two-sites; and a cloud: provider
#   deploy [STEP...]     changes to a running cluster over SSH, and its removal
#   differential [PART]  the same input to raftsman and to Kubernetes or nginx: api (the default), controllers, pods or gateway
#   operator [MINUTES]   what people do to hosts, simulated and real, for an hour by default
#   blocks [SEEDS]       the simulation of the replicated block device, with 100,000 seeds by default
#   volumes [FAULTS [FAILOVERS [SEED]]]
#                        replicated volumes: 200 faults, 20 failovers each of PostgreSQL and MariaDB, recovery and adoption
#   endurance [MINUTES]  faults and leak checks, for two hours by default
#   vm                   the packages on a virtual machine with systemd
#   arm64                the arm64 binary on an emulated machine
#   container            the container image under Podman
#   cargo-install        the binary that `cargo install --git` builds
#
# RAFTSMAN names another binary for the clusters to run. See docs/testing.md.
set -euo pipefail
[ -z "${RAFTSMAN:-}" ] || RAFTSMAN=$(realpath -e "$(command -v "$RAFTSMAN" || echo "$RAFTSMAN")")
[ -z "${RAFTSMAN_PREVIOUS:-}" ] || RAFTSMAN_PREVIOUS=$(realpath -e "$RAFTSMAN_PREVIOUS")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}

. scripts/test/common.sh
. scripts/test/runner.sh
. scripts/test/prepare.sh

short_stages=(tests short-simulation smoke)
full_stages=(timing dashboard simulation lints packages e2e chaos)

lane=${1:-}
[ $# -eq 0 ] || shift
case $lane in
-h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/test.sh; exit ;;
quick) exec scripts/quick.sh "$@" ;;
blocks) exec scripts/test/blocks.sh "$@" ;;
endurance) exec scripts/chaos.sh --endurance "${1:-120}" "${@:2}" ;;
vm | arm64) exec chaos-tests/vm/run.sh "$lane" "$@" ;;
container) exec scripts/container_test.sh "$@" ;;
cargo-install) exec scripts/cargo_install_test.sh "$@" ;;
esac

begin_run
case $lane in
'') stages=("${short_stages[@]}") ;;
all) stages=("${short_stages[@]}" "${full_stages[@]}") ;;
unit) stages=(tests short-simulation timing dashboard simulation lints packages) ;;
smoke | upgrade | formats | pod-faults | operator | tenants | federation | s3 | opensearch | postgres | ecosystem) stages=("$lane") ;;
explore) stages=(explore); applications=("$@"); set -- ;;
networks) stages=(networks); networks=("$@"); set -- ;;
deploy) stages=(deploy); deploy_steps=("$@"); set -- ;;
volumes)
  [[ $* =~ ^([0-9]+( [0-9]+){0,2})?$ ]] || fail "volumes takes up to three numbers; see scripts/test.sh --help"
  export RAFTSMAN_VOLUME_FAULTS=${1:-} RAFTSMAN_VOLUME_FAILOVERS=${2:-} RAFTSMAN_VOLUME_SEED=${3:-}
  stages=(volumes)
  set --
  ;;
differential)
  [[ ${*:-api} =~ ^(api|controllers|pods|gateway)$ ]] || fail "unknown part $*; expected one of: api controllers pods gateway"
  stages=("differential-${1:-api}")
  set --
  ;;
full)
  stages=("${@:-${full_stages[@]}}")
  for stage in "${stages[@]}"; do
    contains "$stage" "${full_stages[@]}" || fail "unknown stage $stage; expected one of: ${full_stages[*]}"
  done
  ;;
*) fail "unknown argument $lane; see scripts/test.sh --help" ;;
esac
[ "$lane" = full ] || [ "$lane" = operator ] || [ $# -eq 0 ] || fail "$lane takes no arguments; see scripts/test.sh --help"
[ "$(id -u)" = 0 ] || fail "must run as root: the tests create namespaces, mounts and cgroups"

prepare

run_stage tests scripts/isolate.sh scripts/test/nextest.sh
run_stage short-simulation scripts/isolate.sh raftsman-sim --seeds 0..10
run_stage smoke scripts/isolate.sh scripts/test/smoke.sh

# Not isolated, because it downloads packages.
run_stage dashboard scripts/test/dashboard.sh

# The stages that only compute use the CPU time that the others leave.
start_stage simulation scripts/isolate.sh raftsman-sim --seeds 10..300
run_stage timing scripts/isolate.sh scripts/test/nextest.sh --ignore-default-filter --filterset 'not default()'
# After nextest, which would wait for clippy's lock. Not isolated, because it downloads the linters.
start_stage lints scripts/test/lints.sh
start_stage packages scripts/isolate.sh scripts/package_test.sh "$RAFTSMAN"
run_stage e2e scripts/isolate.sh scripts/test/e2e.sh
await_stages

run_stage chaos scripts/isolate.sh scripts/test/chaos.sh
run_stage upgrade scripts/isolate.sh scripts/test/old_releases.sh upgrade
run_stage formats scripts/isolate.sh scripts/test/old_releases.sh formats
run_stage pod-faults scripts/isolate.sh scripts/test/pod_faults.sh
run_stage tenants scripts/isolate.sh scripts/test/tenants.sh
run_stage operator scripts/isolate.sh scripts/test/operator.sh "$@"
run_stage explore scripts/isolate.sh scripts/test/explore.sh "${applications[@]}"
run_stage networks scripts/isolate.sh scripts/test/networks.sh "${networks[@]}"
run_stage deploy scripts/isolate.sh scripts/test/deploy.sh "${deploy_steps[@]}"
run_stage federation scripts/isolate.sh scripts/test/federation.sh
run_stage differential-api scripts/isolate.sh scripts/test/differential.sh
run_stage differential-controllers scripts/isolate.sh scripts/test/differential_controllers.sh
run_stage differential-pods scripts/isolate.sh scripts/test/differential_pods.sh
run_stage differential-gateway scripts/isolate.sh scripts/test/differential_gateway.sh

for stage in s3 opensearch postgres ecosystem volumes; do
  run_stage $stage scripts/isolate.sh scripts/test/third_party.sh $stage
done
