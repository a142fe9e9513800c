//! `securityContext`: the container's own over the pod's.

use super::SpecError;
use super::app_armor::app_armor;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_runtime::border::Security;
use std::path::PathBuf;

fn id(value: Option<i64>, what: &str) -> Result<Option<u32>, SpecError> {
    let Some(value) = value else { return Ok(None) };
    u32::try_from(value).map(Some).map_err(|_| SpecError(format!("securityContext.{what}: {value} is no id")))
}

/// Who the container's process is and what it may do.
///
/// # Errors
/// An id out of range; a seccomp profile that is not supported.
pub fn security(pod: &Pod, container: &Container) -> Result<Security, SpecError> {
    let spec = pod.spec.as_ref();
    let outer = spec.and_then(|spec| spec.security_context.clone()).unwrap_or_default();
    let inner = container.security_context.clone().unwrap_or_default();
    let capabilities = inner.capabilities.unwrap_or_default();
    let plain = |names: Option<Vec<String>>| -> Vec<String> {
        let names = names.unwrap_or_default().into_iter();
        names.map(|name| name.strip_prefix("CAP_").map(str::to_owned).unwrap_or(name)).collect()
    };
    let mut groups = Vec::new();
    for group in outer.supplemental_groups.unwrap_or_default().into_iter().chain(outer.fs_group) {
        groups.extend(id(Some(group), "supplementalGroups")?);
    }
    let privileged = inner.privileged.unwrap_or(false);
    let seccomp = inner.seccomp_profile.or(outer.seccomp_profile);
    let (seccomp_default, seccomp_profile) =
        match seccomp.as_ref().map(|own| (own.type_.as_str(), &own.localhost_profile)) {
            Some(("RuntimeDefault", _)) => (!privileged, None),
            Some(("Localhost", name)) => (false, Some(PathBuf::from(name.as_deref().unwrap_or_default()))),
            None | Some(("Unconfined", _)) => (false, None),
            Some((other, _)) => {
                return Err(SpecError(format!("securityContext.seccompProfile: type {other} is not supported")));
            }
        };
    Ok(Security {
        run_as_user: id(inner.run_as_user.or(outer.run_as_user), "runAsUser")?,
        run_as_group: id(inner.run_as_group.or(outer.run_as_group), "runAsGroup")?,
        run_as_non_root: inner.run_as_non_root.or(outer.run_as_non_root).unwrap_or(false),
        supplemental_groups: groups,
        strict_groups: outer.supplemental_groups_policy.as_deref() == Some("Strict"),
        add_capabilities: plain(capabilities.add),
        drop_capabilities: plain(capabilities.drop),
        privileged,
        read_only_root: inner.read_only_root_filesystem.unwrap_or(false),
        no_new_privileges: inner.allow_privilege_escalation == Some(false),
        seccomp_default,
        seccomp_profile,
        app_armor: app_armor(pod, container),
        unmasked_proc: inner.proc_mount.as_deref() == Some("Unmasked"),
    })
}
