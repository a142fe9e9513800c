#!/usr/bin/env bash
# With only the Debian package on the machine, `raftsman up` starts a local cluster whose sample responds.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

install_package current.deb >/dev/null

# The guest has no mirror to build the images from.
guest mkdir -p /usr/share/raftsman/images
for image in mariadb tomcat-sample; do
  upload "$images/$image.tar" "/usr/share/raftsman/images/$image.tar"
done

SECONDS=0
guest raftsman up --masters 1 --nodes 1 --timeout "$timeout" 2>&1 | tee sample.log
figure "raftsman up, until the sample responds: $SECONDS s"

url=$(grep -Eo 'http://[0-9.]+:30001/' sample.log | sed -n 1p) || fail "raftsman up did not print the sample's URL"
expect_match "the sample's page" "$(guest curl -fsS --max-time "$timeout" "$url")" 'Visits so far'

guest 'raftsman down; dpkg --remove raftsman; rm -rf /usr/share/raftsman /var/lib/raftsman' >/dev/null
