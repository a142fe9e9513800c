#!/usr/bin/env bash
# Stages "s3", "opensearch", "postgres", "ecosystem" and "volumes": the end-to-end lane that the argument names.
set -euo pipefail

# shellcheck source=cluster.sh
. scripts/test/cluster.sh

lane=$1
up_flags=()
case $lane in
s3 | postgres) up_flags=(--image "$RAFTSMAN_IMAGES/postgres.tar") ;;
ecosystem)
  up_flags=(--image "$RAFTSMAN_IMAGES/patroni.tar")
  check "alert rules: syntax" scripts/promtool.sh check rules --lint-fatal cluster-configs/monitoring/alerts.yaml
  check "alert rules: tests" scripts/promtool.sh test rules cluster-configs/monitoring/alerts.test.yaml
  ;;
volumes)
  # Each step creates this cluster for itself.
  use_clusters e2e-vol
  run_lanes e2e volumes
  exit
  ;;
esac

use_clusters e2e
"$RAFTSMAN" up --name e2e --no-sample "${up_flags[@]}"
run_lanes e2e "$lane"
