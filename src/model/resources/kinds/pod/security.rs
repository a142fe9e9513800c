//! Validation of pod and container security contexts.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::app_armor::MAX_PROFILE_NAME_BYTES;
use super::volume::validate_local_path;
use crate::kinds::check::{supported, text};
use k8s_openapi::api::core::v1::{AppArmorProfile, PodSpec, SeccompProfile, SecurityContext};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::sysctl::SysctlNamespace;
use serde_json::json;
use std::collections::HashSet;

const PROFILE_TYPES: &[&str] = &["Localhost", "RuntimeDefault", "Unconfined"];
const MAX_SYSCTL_LEN: usize = 253;

/// Validates a user or group ID.
pub(super) fn validate_id(number: Option<i64>, path: String) -> Vec<Cause> {
    match number {
        Some(number) if !(0..=i64::from(i32::MAX)).contains(&number) => {
            vec![Cause::invalid(path, number, "must be between 0 and 2147483647, inclusive")]
        }
        _ => Vec::new(),
    }
}

fn validate_seccomp(profile: &SeccompProfile, path: &str) -> Vec<Cause> {
    let profile_path = format!("{path}.localhostProfile");
    let mut causes = match profile.type_.as_str() {
        "" => vec![Cause::required(format!("{path}.type"), "type is required when seccompProfile is set")],
        known if PROFILE_TYPES.contains(&known) => Vec::new(),
        other => vec![Cause::not_supported(format!("{path}.type"), other, PROFILE_TYPES)],
    };

    match (profile.type_ == "Localhost", &profile.localhost_profile) {
        (true, None) => causes.push(Cause::required(profile_path, "must be set when seccomp type is Localhost")),
        (true, Some(file)) => causes.extend(validate_local_path(file, &profile_path)),
        (false, Some(_)) => {
            causes.push(Cause::invalid(profile_path, json!(profile), "can only be set when seccomp type is Localhost"));
        }
        (false, None) => {}
    }

    causes
}

fn validate_app_armor(profile: &AppArmorProfile, path: &str) -> Vec<Cause> {
    let at = format!("{path}.localhostProfile");

    let cause = match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
        ("Localhost", None | Some("")) => Cause::required(at, "must be set when AppArmor type is Localhost"),
        ("Localhost", Some(name)) if name.trim() != name => {
            Cause::invalid(at, name, "must not be padded with whitespace")
        }
        ("Localhost", Some(name)) if name.len() > MAX_PROFILE_NAME_BYTES => Cause::too_long(at, MAX_PROFILE_NAME_BYTES),
        ("Localhost", Some(_)) | ("RuntimeDefault" | "Unconfined", None) => return Vec::new(),
        ("RuntimeDefault" | "Unconfined", Some(name)) => {
            Cause::invalid(at, name, "can only be set when AppArmor type is Localhost")
        }
        ("", _) => Cause::required(format!("{path}.type"), "type is required when appArmorProfile is set"),
        (other, _) => Cause::not_supported(format!("{path}.type"), other, PROFILE_TYPES),
    };
    vec![cause]
}

/// Validates the `securityContext` of one of the pod's containers.
pub fn validate(context: &SecurityContext, spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = validate_id(context.run_as_user, format!("{path}.runAsUser"));
    causes.extend(validate_id(context.run_as_group, format!("{path}.runAsGroup")));

    let at = format!("{path}.procMount");
    causes.extend(supported(&at, &context.proc_mount, &["Default", "Unmasked"]));
    if spec.host_users != Some(false) && text(&context.proc_mount) == "Unmasked" {
        causes.push(Cause::invalid(at, "Unmasked", "`hostUsers` must be false to use `Unmasked`"));
    }

    causes.extend(
        context.seccomp_profile.iter().flat_map(|profile| validate_seccomp(profile, &format!("{path}.seccompProfile"))),
    );
    causes.extend(
        context
            .app_armor_profile
            .iter()
            .flat_map(|profile| validate_app_armor(profile, &format!("{path}.appArmorProfile"))),
    );

    if context.allow_privilege_escalation == Some(false) {
        let mut added = context.capabilities.iter().flat_map(|capabilities| capabilities.add.iter().flatten());
        let conflicts = [
            (context.privileged == Some(true), "`privileged` to true"),
            (added.any(|name| name == "CAP_SYS_ADMIN"), "`capabilities.Add` CAP_SYS_ADMIN"),
        ];
        for (_, conflict) in conflicts.into_iter().filter(|(is_set, _)| *is_set) {
            let detail = format!("cannot set `allowPrivilegeEscalation` to false and {conflict}");
            causes.push(Cause::invalid(path, json!(context), detail));
        }
    }

    causes
}

/// Validates a pod's `securityContext`.
pub fn validate_pod(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let Some(context) = &spec.security_context else {
        return Vec::new();
    };

    let mut causes = validate_id(context.fs_group, format!("{path}.fsGroup"));
    causes.extend(validate_id(context.run_as_user, format!("{path}.runAsUser")));
    causes.extend(validate_id(context.run_as_group, format!("{path}.runAsGroup")));
    for (index, group) in context.supplemental_groups.iter().flatten().enumerate() {
        causes.extend(validate_id(Some(*group), format!("{path}.supplementalGroups[{index}]")));
    }

    causes.extend(validate_sysctls(spec, &format!("{path}.sysctls")));

    for (field, value, known) in [
        ("fsGroupChangePolicy", &context.fs_group_change_policy, ["Always", "OnRootMismatch"]),
        ("supplementalGroupsPolicy", &context.supplemental_groups_policy, ["Merge", "Strict"]),
    ] {
        causes.extend(supported(&format!("{path}.{field}"), value, &known));
    }
    causes.extend(validate_se_linux_change_policy(&context.se_linux_change_policy, path));

    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        // Upstream's internal type has this field in the security context.
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        causes.push(Cause::invalid(format!("{path}.shareProcessNamespace"), true, detail));
    }

    causes.extend(
        context.seccomp_profile.iter().flat_map(|profile| validate_seccomp(profile, &format!("{path}.seccompProfile"))),
    );
    causes.extend(
        context
            .app_armor_profile
            .iter()
            .flat_map(|profile| validate_app_armor(profile, &format!("{path}.appArmorProfile"))),
    );

    causes
}

/// `MountOption` needs the feature gate `SELinuxMount`, which is off.
fn validate_se_linux_change_policy(policy: &Option<String>, path: &str) -> Vec<Cause> {
    supported(&format!("{path}.seLinuxChangePolicy"), policy, &["Recursive"])
}

fn validate_sysctls(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = HashSet::new();
    let all = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());

    for (index, sysctl) in all.enumerate() {
        let at = format!("{path}[{index}].name");
        let name = sysctl.name.as_str();
        if name.is_empty() {
            causes.push(Cause::required(&at, ""));
        } else if !is_sysctl_name(name) {
            let detail = format!(
                "must have at most {MAX_SYSCTL_LEN} characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
            );
            causes.push(Cause::invalid(&at, name, detail));
        } else if !names.insert(name) {
            causes.push(Cause::duplicate(&at, name));
        }

        if let Some(namespace) = SysctlNamespace::of(name).filter(|namespace| namespace.is_shared_with_host(spec)) {
            let field = namespace.host_field();
            causes.push(Cause::invalid(&at, name, format!("may not be specified when '{field}' is true")));
        }
    }

    causes
}

fn is_sysctl_name(name: &str) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= MAX_SYSCTL_LEN
        && name.split(['.', '/']).all(|part| {
            let bytes = part.as_bytes();
            bytes.first().is_some_and(|first| is_alphanumeric(*first))
                && bytes.last().is_some_and(|last| is_alphanumeric(*last))
                && bytes.iter().all(|byte| is_alphanumeric(*byte) || matches!(byte, b'-' | b'_'))
        })
}
