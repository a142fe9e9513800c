#!/usr/bin/env bash
# With only the Debian package on the machine, `raftsman up` starts a local cluster whose sample responds.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

# MariaDB and two JVMs unpack, start and compile on one emulated CPU.
timeout=$((3 * timeout))

sample_responds() { expect_match "the sample's page" "$(guest curl -sS --max-time 60 "$1")" 'Visits so far'; }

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
# A request may reach the other Tomcat, whose first connection to the database can time out.
wait_for "the sample" sample_responds "$url"

guest 'raftsman down; dpkg --remove raftsman; rm -rf /usr/share/raftsman /var/lib/raftsman' >/dev/null
