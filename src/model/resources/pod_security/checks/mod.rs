//! The checks of each Pod Security level. A "pod" here is any value with metadata and a pod spec, including templates.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/pod-security-admission/policy/registry.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/checks.go`

mod host;
mod kernel;
mod privileges;
mod volumes;

use super::{Level, LevelVersion};
use raftsman_apimachinery::value::At;
use serde_json::Value;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Violation {
    reason: &'static str,
    detail: String,
}

/// Evaluates a pod under the rules of a minor version.
type CheckFn = fn(&Value, u64) -> Option<Violation>;
/// The first minor version of an exemption, and a predicate for the exempt pods.
type Exemption = (u64, fn(&Value) -> bool);

struct Check {
    name: &'static str,
    /// The first minor version that has this check.
    since: u64,
    check_fn: CheckFn,
    exemption: Option<Exemption>,
}

impl Check {
    const fn new(name: &'static str, since: u64, check_fn: CheckFn) -> Self {
        Self { name, since, check_fn, exemption: None }
    }

    const fn exempting(self, since: u64, is_exempt: fn(&Value) -> bool) -> Self {
        Self { exemption: Some((since, is_exempt)), ..self }
    }

    fn evaluate(&self, pod: &Value, minor: u64) -> Option<Violation> {
        let exempt = self.exemption.is_some_and(|(since, is_exempt)| since <= minor && is_exempt(pod));
        if exempt { None } else { (self.check_fn)(pod, minor) }
    }
}

/// In the order in which upstream reports violations.
const BASELINE: &[Check] = &[
    Check::new("appArmorProfile", 0, kernel::app_armor),
    Check::new("capabilities", 0, privileges::capabilities),
    Check::new("hostNamespaces", 0, host::namespaces),
    Check::new("hostPathVolumes", 0, volumes::host_paths),
    Check::new("hostPorts", 0, host::ports),
    Check::new("hostProbesAndHostLifecycle", 34, host::probes),
    Check::new("privileged", 0, privileges::privileged),
    Check::new("procMount", 0, kernel::proc_mount).exempting(35, has_user_namespace),
    Check::new("seLinuxOptions", 0, kernel::se_linux),
    Check::new("seccompProfile", 0, kernel::seccomp),
    Check::new("sysctls", 0, kernel::sysctls),
    Check::new("windowsHostProcess", 0, host::windows_process),
];

/// A check here overrides the baseline check of the same name.
const RESTRICTED: &[Check] = &[
    Check::new("allowPrivilegeEscalation", 8, privileges::privilege_escalation).exempting(25, is_windows),
    Check::new("capabilities", 22, privileges::restricted_capabilities).exempting(25, is_windows),
    Check::new("procMount", 35, kernel::proc_mount),
    Check::new("hostPathVolumes", 0, volumes::restricted),
    Check::new("runAsNonRoot", 0, privileges::run_as_non_root).exempting(35, has_user_namespace),
    Check::new("runAsUser", 23, privileges::run_as_user).exempting(35, has_user_namespace),
    Check::new("seccompProfile", 19, kernel::seccomp_required).exempting(25, is_windows),
];

fn is_windows(pod: &Value) -> bool {
    pod.text("spec.os.name") == "windows"
}

/// Root in a user namespace is unprivileged on the host.
fn has_user_namespace(pod: &Value) -> bool {
    pod.at("spec.hostUsers").as_bool() == Some(false)
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Violations(Vec<Violation>);

/// Evaluates a pod or pod template.
pub fn violations(standard: LevelVersion, pod: &Value) -> Violations {
    let minor = standard.minor.unwrap_or(u64::MAX);
    let strict: &[Check] = if standard.level == Level::Restricted { RESTRICTED } else { &[] };
    let strict = strict.iter().filter(|check| check.since <= minor);
    let basic: &[Check] = if standard.level == Level::Privileged { &[] } else { BASELINE };
    let basic =
        basic.iter().filter(|check| check.since <= minor && strict.clone().all(|other| other.name != check.name));
    Violations(basic.chain(strict.clone()).filter_map(|check| check.evaluate(pod, minor)).collect())
}

impl Violations {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The short form: `host namespaces, privileged`.
    pub fn reasons(&self) -> String {
        self.0.iter().map(|violation| violation.reason).collect::<Vec<_>>().join(", ")
    }

    /// The long form: `host namespaces (hostNetwork=true)`.
    pub fn details(&self) -> String {
        self.0.iter().map(|Violation { reason, detail }| format!("{reason} ({detail})")).collect::<Vec<_>>().join(", ")
    }
}

pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let spec = pod.at("spec");
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(move |list| spec.list(list))
}

/// Returns the names of the containers that match `predicate`.
fn container_names(pod: &Value, predicate: impl FnMut(&&Value) -> bool) -> Vec<&str> {
    containers(pod).filter(predicate).map(|container| container.text("name")).collect()
}

/// Appends `s` unless `count` is 1.
fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// `"a", "b"`.
fn quoted<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(|text| format!("\"{text}\"")).collect::<Vec<_>>().join(", ")
}

/// `container "a"`, `containers "a", "b"`.
fn format_containers(containers: &[&str]) -> String {
    format!("{} {}", plural("container", containers.len()), quoted(containers.iter().copied()))
}

/// Describes where a field is set: `pod and container "a"`. Returns `None` if it is set nowhere.
fn setters(pod: bool, containers: &[&str]) -> Option<String> {
    match (pod, containers.is_empty()) {
        (false, true) => None,
        (true, true) => Some("pod".to_owned()),
        (false, false) => Some(format_containers(containers)),
        (true, false) => Some(format!("pod and {}", format_containers(containers))),
    }
}
