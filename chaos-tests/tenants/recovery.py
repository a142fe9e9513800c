"""The step for a node whose own table cuts it off from the master."""

import os

from api import run
from lab import Lab


def recovery(lab: Lab) -> None:
    run(os.environ["RAFTSMAN"], "host", "stop", "n1", "--name", lab.cluster)
    lab.on_host("n1", "nft", "insert rule ip raftsman filter-output tcp dport 6444 drop")
    run(os.environ["RAFTSMAN"], "host", "start", "n1", "--name", lab.cluster)

    lab.start_pod("default", "recovered")
