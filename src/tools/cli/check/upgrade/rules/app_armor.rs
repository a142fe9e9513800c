//! `RuntimeDefault` needs a node with AppArmor, and on such a node it applies to containers that name no profile.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_containers};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Capabilities whose usual purpose the default profile denies.
const RESTRICTED: [&str; 3] = ["ALL", "SYS_ADMIN", "SYS_PTRACE"];

const ENABLE: &str = "Enable AppArmor on its nodes, or remove the profile.";
const OPT_OUT: &str = "Set `appArmorProfile.type: Unconfined` if it mounts, or inspects the host's processes.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, judge_container)
}

/// A Node does not tell whether its host has AppArmor.
fn judge_container<'a>(workload: Workload<'a>, container: &'a Value) -> Vec<Problem> {
    let field = workload.security_setting(container, "appArmorProfile").text("type");
    let annotation = meta::annotation(workload.pod, &format!("{ANNOTATION_PREFIX}{}", container.text("name")));

    if field == "RuntimeDefault" || annotation == Some("runtime/default") {
        return vec![Problem::unknown("no longer starts on a node without AppArmor", ENABLE)];
    }

    let is_restricted = |name: &Value| RESTRICTED.iter().any(|restricted| name == restricted);
    let is_affected = container.list("securityContext.capabilities.add").iter().any(is_restricted);
    let is_privileged = container["securityContext"]["privileged"] == true;

    if field.is_empty() && annotation.is_none() && is_affected && !is_privileged {
        return vec![Problem::unknown("gets the default profile on a node with AppArmor", OPT_OUT)];
    }

    Vec::new()
}
