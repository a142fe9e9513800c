# Loads the library of the lane vm.
# shellcheck shell=bash
lane=vm
# shellcheck source=chaos-tests/vm/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
# shellcheck source=scripts/packages.sh
. "$repo/scripts/packages.sh"
# shellcheck source=chaos-tests/vm/lib/qemu.sh
. "$suite/lib/qemu.sh"
# shellcheck source=chaos-tests/vm/lib/image.sh
. "$suite/lib/image.sh"
# shellcheck source=chaos-tests/vm/lib/machine.sh
. "$suite/lib/machine.sh"
# shellcheck source=chaos-tests/vm/lib/peers.sh
. "$suite/lib/peers.sh"
# shellcheck source=chaos-tests/vm/lib/cluster.sh
. "$suite/lib/cluster.sh"
# shellcheck source=chaos-tests/vm/lib/load.sh
. "$suite/lib/load.sh"
# shellcheck source=chaos-tests/vm/lib/installation.sh
. "$suite/lib/installation.sh"
# shellcheck source=chaos-tests/vm/lib/volumes.sh
. "$suite/lib/volumes.sh"
