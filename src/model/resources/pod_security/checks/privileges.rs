//! Pod Security checks for process privileges: capabilities, privileged mode, escalation and user.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/pod-security-admission/policy/check_capabilities_baseline.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_capabilities_restricted.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_privileged.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_allowPrivilegeEscalation.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_runAsNonRoot.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_runAsUser.go`

use super::{Violation, container_names, containers, format_containers, quoted, setters};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

const DEFAULT_CAPABILITIES: &[&str] = &[
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The capabilities that a container adds beyond `allowed`.
fn forbidden_additions<'a>(container: &'a Value, allowed: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
    let all = container.list("securityContext.capabilities.add").iter().filter_map(Value::as_str);
    all.filter(|capability| !allowed.contains(capability))
}

/// Returns a message if any container adds capabilities beyond `allowed`.
fn check_additions(pod: &Value, allowed: &'static [&'static str]) -> Option<String> {
    let bad = container_names(pod, |container| forbidden_additions(container, allowed).next().is_some());
    let all: BTreeSet<&str> = containers(pod).flat_map(|container| forbidden_additions(container, allowed)).collect();
    let message =
        || format!("{} must not include {} in securityContext.capabilities.add", format_containers(&bad), quoted(all));
    (!bad.is_empty()).then(message)
}

pub(super) fn capabilities(pod: &Value, _: u64) -> Option<Violation> {
    check_additions(pod, DEFAULT_CAPABILITIES).map(|detail| Violation { reason: "non-default capabilities", detail })
}

pub(super) fn restricted_capabilities(pod: &Value, _: u64) -> Option<Violation> {
    let lacks_drop_all = |container: &&Value| {
        !container.list("securityContext.capabilities.drop").iter().any(|capability| capability == "ALL")
    };
    let without_drop_all = container_names(pod, lacks_drop_all);
    let message =
        || format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", format_containers(&without_drop_all));
    let errors =
        (!without_drop_all.is_empty()).then(message).into_iter().chain(check_additions(pod, &["NET_BIND_SERVICE"]));
    let errors: Vec<String> = errors.collect();
    (!errors.is_empty()).then(|| Violation { reason: "unrestricted capabilities", detail: errors.join("; ") })
}

pub(super) fn privileged(pod: &Value, _: u64) -> Option<Violation> {
    let bad = container_names(pod, |container| container.flag("securityContext.privileged"));
    let message = || format!("{} must not set securityContext.privileged=true", format_containers(&bad));
    (!bad.is_empty()).then(|| Violation { reason: "privileged", detail: message() })
}

pub(super) fn privilege_escalation(pod: &Value, _: u64) -> Option<Violation> {
    const FIELD: &str = "securityContext.allowPrivilegeEscalation";
    let bad = container_names(pod, |container| container.at(FIELD).as_bool() != Some(false));
    let message = || format!("{} must set {FIELD}=false", format_containers(&bad));
    (!bad.is_empty()).then(|| Violation { reason: "allowPrivilegeEscalation != false", detail: message() })
}

pub(super) fn run_as_non_root(pod: &Value, _: u64) -> Option<Violation> {
    const FIELD: &str = "securityContext.runAsNonRoot";
    let setting = |owner: &Value| owner.at(FIELD).as_bool();
    let all = setting(pod.at("spec"));
    let bad = container_names(pod, |container| setting(container) == Some(false));
    let reason = "runAsNonRoot != true";
    if let Some(subject) = setters(all == Some(false), &bad) {
        return Some(Violation { reason, detail: format!("{subject} must not set {FIELD}=false") });
    }
    let unset = container_names(pod, |container| setting(container).is_none() && all.is_none());
    let message = || format!("pod or {} must set {FIELD}=true", format_containers(&unset));
    (!unset.is_empty()).then(|| Violation { reason, detail: message() })
}

pub(super) fn run_as_user(pod: &Value, _: u64) -> Option<Violation> {
    let is_root = |owner: &Value| owner.int("securityContext.runAsUser") == Some(0);
    let bad = container_names(pod, |container| is_root(container));
    let subject = setters(is_root(pod.at("spec")), &bad)?;
    Some(Violation { reason: "runAsUser=0", detail: format!("{subject} must not set runAsUser=0") })
}
