//! A mount that falls back to NFSv3 no longer gives up locking.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_each};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS, &[VOLUMES]], judge };

const VOLUMES: Source = Source::new("v1", "PersistentVolume", "persistentvolumes");
const REMEDY: &str = "Run rpcbind and rpc.statd on the nodes, or add `nolock` to a PersistentVolume's `mountOptions`.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = judge_each(snapshot, judge_workload);

    let volumes = snapshot.list(VOLUMES).iter().filter(|volume| may_fall_back(volume));
    entries.extend(volumes.map(|volume| problem(volume.at("spec.nfs")).of(volume)));

    entries
}

fn judge_workload(workload: Workload<'_>) -> Vec<Problem> {
    let sources = workload.pod.list("spec.volumes").iter().map(|volume| volume.at("nfs"));

    sources.filter(|nfs| !nfs.is_null()).map(problem).collect()
}

fn may_fall_back(volume: &Value) -> bool {
    let mut options = volume.list("spec.mountOptions").iter().filter_map(Value::as_str);

    !volume.at("spec.nfs").is_null() && !options.any(|option| option.contains("vers=") || option.contains("nolock"))
}

fn problem(nfs: &Value) -> Problem {
    Problem::unknown(format!("needs lock daemons on its node if {} offers only NFSv3", nfs.text("server")), REMEDY)
}
