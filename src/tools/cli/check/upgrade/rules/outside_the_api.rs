//! Changes that affect what no request can show: clients, and the files and environment of hosts.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;

pub(super) const RULE: Rule = Rule { reads: &[], judge };

/// The subject, what changes for it, and the remedy.
const CHANGES: &[(&str, &str, &str)] = &[
    (
        "clients' scripts",
        "the items of a list have no `kind` and `apiVersion`, also for a request without `User-Agent`",
        "Take the kind from the list.",
    ),
    ("clients' scripts", "`f` is rejected as the value of a boolean query parameter", "Write `false`."),
    ("clients' scripts", "`raftsman chaos` has no --patience", "Write --probe-timeout."),
    (
        "clients' scripts",
        "without a terminal, `deploy` refuses to drop an add-on, one of its objects or the gateway, `host remove` and `host replace` to delete local volumes, and `chaos` to run `pod-kill` without targets or host faults through --via",
        "Pass --yes, or give `pod-kill` targets.",
    ),
    (
        "clients' scripts",
        "`raftsman chaos` exits with 3 if a fault that was named never ran",
        "Give the run more time with --for, or do not name that fault.",
    ),
    (
        "clients' scripts",
        "`raftsman status` also exits with 1 for a node's problem, and in its JSON `problems` replaces `hostConflicts` and the nodes' `orphans` and `warnings`",
        "Read `problems`, and use the CLI of 0.2.0 until a master is upgraded.",
    ),
    (
        "alert routes",
        "the new alerts.yaml has RaftsmanClusterProblem and RaftsmanClusterNotice in place of the rules for quorum, store, backups and certificates",
        "Load it after the upgrade, and route by `severity`. The old file still works.",
    ),
    ("proxy settings", "ALL_PROXY is not read", "Set HTTPS_PROXY and HTTP_PROXY."),
    (
        "copies of the CLI",
        "`describe secrets` of a release older than 0.2.0 prints the values",
        "Replace every such copy.",
    ),
    (
        "add-on manifests and federated custom resources",
        "a null in a field that is not nullable is rejected, and the object stays as it is",
        "Try them with `kubectl apply --server-side --dry-run=server`, such as the files in DATA_DIR/manifests, and remove the nulls.",
    ),
    (
        "log filters",
        "the targets raftsman_proxy, raftsman_controller and raftsman_registry are renamed",
        "Write raftsman_gateway, raftsman_reconciler and raftsman_resources in RAFTSMAN_LOG.",
    ),
    (
        "nodes' kernels",
        "a tenant's new pods do not start without the modules nft_limit and nft_connlimit",
        "Install both on every node that runs tenants' pods.",
    ),
    (
        "images",
        "a WORKDIR that no layer contains is created for root, and no longer for the container's user",
        "Create the directory in the image. Docker and BuildKit do that by themselves.",
    ),
];

fn judge(_: &Snapshot) -> Vec<Entry> {
    CHANGES.iter().map(|&(subject, text, remedy)| Problem::unknown(text, remedy).about(subject)).collect()
}
