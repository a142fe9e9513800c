//! Pod Security checks for kernel hardening: AppArmor, SELinux, seccomp, procMount and sysctls.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/pod-security-admission/policy/check_appArmorProfile.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_seLinuxOptions.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_seccompProfile_baseline.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_seccompProfile_restricted.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_procMount_baseline.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_procMount_restricted.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_sysctls.go`

use super::{Violation, container_names, containers, format_containers, plural, quoted, setters};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

const APP_ARMOR_ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const SECCOMP_POD_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER_ANNOTATION_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
const ALLOWED_PROFILE_TYPES: [&str; 2] = ["Localhost", "RuntimeDefault"];

/// The profile type of a pod spec or container, if it is not in [`ALLOWED_PROFILE_TYPES`].
fn forbidden_profile<'a>(owner: &'a Value, field: &str) -> Option<&'a str> {
    let profile = owner.at("securityContext").at(field);
    Some(profile.text("type")).filter(|kind| profile.is_object() && !ALLOWED_PROFILE_TYPES.contains(kind))
}

/// The AppArmor or seccomp profiles of a pod that are not allowed.
struct ForbiddenProfiles<'a> {
    /// Who sets them, as the subject of a message. `None` if nobody does.
    setters: Option<String>,
    types: BTreeSet<&'a str>,
}

fn forbidden_profiles<'a>(pod: &'a Value, field: &str) -> ForbiddenProfiles<'a> {
    let spec = pod.at("spec");
    let is_set_by_pod = forbidden_profile(spec, field).is_some();
    let names = container_names(pod, |container| forbidden_profile(container, field).is_some());
    let types = containers(pod).chain([spec]).filter_map(|owner| forbidden_profile(owner, field)).collect();

    ForbiddenProfiles { setters: setters(is_set_by_pod, &names), types }
}

pub(super) fn app_armor(pod: &Value, _: u64) -> Option<Violation> {
    let profiles = forbidden_profiles(pod, "appArmorProfile");
    let mut bad: Vec<String> = profiles.types.into_iter().map(str::to_owned).collect();
    let mut subject = profiles.setters;

    let annotations = pod.map("metadata.annotations").into_iter().flatten();
    let annotations = annotations.filter_map(|(key, value)| Some((key, value.as_str()?)));
    let annotations = annotations.filter(|(key, value)| {
        let allowed = value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/");
        key.starts_with(APP_ARMOR_ANNOTATION_PREFIX) && !allowed
    });
    let mut annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}={value:?}")).collect();

    if !annotations.is_empty() {
        annotations.sort();
        let noun = plural("annotation", annotations.len());
        subject = Some(subject.map_or_else(|| noun.clone(), |subject| format!("{subject} and {noun}")));
        bad.extend(annotations);
    }

    let reason = if bad.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let listed = quoted(bad.iter().map(String::as_str));
    subject.map(|subject| Violation {
        reason,
        detail: format!("{subject} must not set AppArmor profile type to {listed}"),
    })
}

pub(super) fn seccomp(pod: &Value, minor: u64) -> Option<Violation> {
    if minor < 19 {
        return seccomp_annotations(pod);
    }

    let ForbiddenProfiles { setters: subject, types } = forbidden_profiles(pod, "seccompProfile");
    let detail = format!("{} must not set securityContext.seccompProfile.type to {}", subject?, quoted(types));

    Some(Violation { reason: "seccompProfile", detail })
}

/// Checks the annotations that preceded the `seccompProfile` field.
fn seccomp_annotations(pod: &Value) -> Option<Violation> {
    let keys =
        containers(pod).map(|container| format!("{SECCOMP_CONTAINER_ANNOTATION_PREFIX}{}", container.text("name")));
    let bad = keys.chain([SECCOMP_POD_ANNOTATION.to_owned()]).filter_map(|key| {
        let value = meta::annotation(pod, &key)?;
        let allowed = matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
        (!allowed).then(|| format!("{key}={value:?}"))
    });
    let bad: BTreeSet<String> = bad.collect();

    let noun = plural("annotation", bad.len());
    let bad: Vec<String> = bad.into_iter().collect();
    let message = || format!("forbidden {noun} {}", bad.join(", "));
    (!bad.is_empty()).then(|| Violation { reason: "seccompProfile", detail: message() })
}

pub(super) fn seccomp_required(pod: &Value, minor: u64) -> Option<Violation> {
    if let Some(violation) = seccomp(pod, minor) {
        return Some(violation);
    }
    const FIELD: &str = "securityContext.seccompProfile";
    let unset = container_names(pod, |container| !container.has(FIELD) && !pod.at("spec").has(FIELD));
    let message =
        || format!("pod or {} must set {FIELD}.type to \"RuntimeDefault\" or \"Localhost\"", format_containers(&unset));
    (!unset.is_empty()).then(|| Violation { reason: "seccompProfile", detail: message() })
}

pub(super) fn proc_mount(pod: &Value, _: u64) -> Option<Violation> {
    let mount = |container: &Value| match container.text("securityContext.procMount") {
        "" | "Default" => None,
        other => Some(other.to_owned()),
    };
    let bad = container_names(pod, |container| mount(container).is_some());
    let mounts: BTreeSet<String> = containers(pod).filter_map(mount).collect();
    let mounts = quoted(mounts.iter().map(String::as_str));
    let message = || format!("{} must not set securityContext.procMount to {mounts}", format_containers(&bad));
    (!bad.is_empty()).then(|| Violation { reason: "procMount", detail: message() })
}

pub(super) fn se_linux(pod: &Value, minor: u64) -> Option<Violation> {
    let is_allowed = |kind: &str| {
        matches!(kind, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || kind == "container_engine_t" && minor >= 31
    };
    let options = |owner: &Value| owner.at("securityContext.seLinuxOptions").clone();
    let is_bad = |owner: &Value| {
        let options = options(owner);
        !is_allowed(options.text("type")) || !options.text("user").is_empty() || !options.text("role").is_empty()
    };

    let bad = container_names(pod, |container| is_bad(container));
    let subject = setters(is_bad(pod.at("spec")), &bad)?;

    let all: Vec<Value> = containers(pod).chain([pod.at("spec")]).map(options).collect();
    let kinds: BTreeSet<&str> =
        all.iter().map(|options| options.text("type")).filter(|kind| !is_allowed(kind)).collect();

    let mut errors = Vec::new();
    if !kinds.is_empty() {
        errors.push(format!("{} {}", plural("type", kinds.len()), quoted(kinds)));
    }
    for field in ["user", "role"] {
        if all.iter().any(|options| !options.text(field).is_empty()) {
            errors.push(format!("{field} may not be set"));
        }
    }

    let detail = format!("{subject} set forbidden securityContext.seLinuxOptions: {}", errors.join("; "));
    Some(Violation { reason: "seLinuxOptions", detail })
}

/// Safe (namespaced and isolated) sysctls, each with the minor version that first allowed it.
const SAFE_SYSCTLS: &[(&str, u64)] = &[
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

pub(super) fn sysctls(pod: &Value, minor: u64) -> Option<Violation> {
    let is_safe = |name: &&str| SAFE_SYSCTLS.iter().any(|(safe, since)| safe == name && *since <= minor);
    let all = pod.list("spec.securityContext.sysctls").iter().map(|sysctl| sysctl.text("name"));
    let bad: Vec<&str> = all.filter(|name| !is_safe(name)).collect();
    (!bad.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: bad.join(", ") })
}
