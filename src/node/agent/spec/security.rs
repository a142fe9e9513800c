//! Merges `securityContext`s: the container's overrides the pod's.

use super::app_armor::app_armor;
use super::error::{InvalidSpec, SpecError};
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_runtime::interface::Security;
use std::path::PathBuf;

fn id(value: Option<i64>, field: &'static str) -> Result<Option<u32>, SpecError> {
    let Some(value) = value else { return Ok(None) };
    u32::try_from(value).map(Some).map_err(|_| InvalidSpec::Id { field, value }.into())
}

/// Returns the user, groups and privileges of the container's process.
///
/// # Errors
///
/// An ID is out of range, or the seccomp profile type is unsupported.
pub fn security(pod: &Pod, container: &Container) -> Result<Security, SpecError> {
    let spec = pod.spec.as_ref();
    let pod_context = spec.and_then(|spec| spec.security_context.clone()).unwrap_or_default();
    let container_context = container.security_context.clone().unwrap_or_default();
    let capabilities = container_context.capabilities.unwrap_or_default();
    let strip_cap_prefix = |names: Option<Vec<String>>| -> Vec<String> {
        let names = names.unwrap_or_default().into_iter();
        names.map(|name| name.strip_prefix("CAP_").map(str::to_owned).unwrap_or(name)).collect()
    };

    let mut groups = Vec::new();
    for group in pod_context.supplemental_groups.unwrap_or_default().into_iter().chain(pod_context.fs_group) {
        groups.extend(id(Some(group), "supplementalGroups")?);
    }

    let privileged = container_context.privileged.unwrap_or(false);
    let seccomp = container_context.seccomp_profile.or(pod_context.seccomp_profile);
    let (seccomp_default, seccomp_profile) =
        match seccomp.as_ref().map(|profile| (profile.type_.as_str(), &profile.localhost_profile)) {
            Some(("RuntimeDefault", _)) => (!privileged, None),
            Some(("Localhost", name)) => (false, Some(PathBuf::from(name.as_deref().unwrap_or_default()))),
            None | Some(("Unconfined", _)) => (false, None),
            Some((other, _)) => {
                return Err(InvalidSpec::SeccompProfile { kind: other.to_owned() }.into());
            }
        };

    Ok(Security {
        run_as_user: id(container_context.run_as_user.or(pod_context.run_as_user), "runAsUser")?,
        run_as_group: id(container_context.run_as_group.or(pod_context.run_as_group), "runAsGroup")?,
        run_as_non_root: container_context.run_as_non_root.or(pod_context.run_as_non_root).unwrap_or(false),
        supplemental_groups: groups,
        strict_groups: pod_context.supplemental_groups_policy.as_deref() == Some("Strict"),
        add_capabilities: strip_cap_prefix(capabilities.add),
        drop_capabilities: strip_cap_prefix(capabilities.drop),
        privileged,
        read_only_root: container_context.read_only_root_filesystem.unwrap_or(false),
        no_new_privileges: container_context.allow_privilege_escalation == Some(false),
        seccomp_default,
        seccomp_profile,
        app_armor: app_armor(pod, container),
        unmasked_proc: container_context.proc_mount.as_deref() == Some("Unmasked"),
    })
}
