#!/usr/bin/env bash
# Tomcat serves the sample's page from MariaDB.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

start_cluster --masters 1 --nodes 1 --image-dir /images | tee /tmp/sample
expect_match "the sample's page" "$(cat /tmp/sample)" 'Visits so far: [1-9]'
remove_cluster
