//! The request metrics always have kube-apiserver's labels. Release 0.2.0 uses them only if an annotation says so.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::meta;

pub(super) const RULE: Rule = Rule { reads: &[&[SYSTEM_NAMESPACE]], judge };

const SYSTEM_NAMESPACE: Source = Source::new("v1", "Namespace", "namespaces").named("kube-system");
const ANNOTATION: &str = "raftsman.io/request-metric-labels";

const TEXT: &str = "apiserver_request_total and apiserver_request_duration_seconds change to kube-apiserver's labels";
const REMEDY: &str = "Use upper-case verbs in queries and alerts, with POST for create and PUT for update. Then run \
    `kubectl annotate --overwrite namespace kube-system raftsman.io/request-metric-labels=kubernetes`, which switches the labels at once.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    if !snapshot.hosts.has_earlier_master() {
        return Vec::new();
    }

    let namespaces = snapshot.list(SYSTEM_NAMESPACE).iter();
    let unswitched = namespaces.filter(|namespace| meta::annotation(namespace, ANNOTATION) != Some("kubernetes"));

    unswitched.map(|namespace| Problem::finding(TEXT, REMEDY).of(namespace)).collect()
}
