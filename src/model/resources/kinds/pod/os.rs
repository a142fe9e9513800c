//! Validation of `spec.os`, and of the fields that only one operating system has. All nodes run Linux, and ignore
//! `windowsOptions`.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::container::PodContainer;
use crate::kinds::check::{forbid_set, text};
use k8s_openapi::api::core::v1::{PodSecurityContext, PodSpec, SecurityContext, WindowsSecurityContextOptions};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const NOT_ON_WINDOWS: &str = "cannot be set for a windows pod";

const MAX_CREDENTIAL_SPEC_BYTES: usize = 64 * 1024;
const MAX_DOMAIN_BYTES: usize = 255;
const MAX_NETBIOS_CHARS: usize = 15;
const MAX_USER_BYTES: usize = 104;

/// The `windowsOptions` of a pod or container.
struct Options<'a> {
    options: &'a WindowsSecurityContextOptions,
    path: String,
}

pub fn is_windows(spec: &PodSpec) -> bool {
    spec.os.as_ref().is_some_and(|os| os.name == "windows")
}

pub fn validate(containers: &[PodContainer<'_>], spec: &PodSpec, path: &str) -> Vec<Cause> {
    let all_options = all_options(containers, spec, path);

    let mut causes: Vec<Cause> = all_options.iter().flat_map(validate_options).collect();
    causes.extend(validate_host_process(containers, spec, path));

    match spec.os.as_ref().map(|os| os.name.as_str()) {
        None => {}
        Some("linux") => {
            let detail = "windows options cannot be set for a linux pod";
            causes.extend(all_options.iter().map(|options| Cause::forbidden(&options.path, detail)));
        }
        Some("windows") => causes.extend(linux_fields(containers, spec, path)),
        Some("") => causes.push(Cause::required(format!("{path}.os.name"), "")),
        Some(name) => causes.push(Cause::not_supported(format!("{path}.os"), name, &["linux", "windows"])),
    }
    causes
}

fn pod_options(spec: &PodSpec) -> Option<&WindowsSecurityContextOptions> {
    spec.security_context.as_ref()?.windows_options.as_ref()
}

fn container_options<'a>(entry: &'a PodContainer<'_>) -> Option<&'a WindowsSecurityContextOptions> {
    entry.container.security_context.as_ref()?.windows_options.as_ref()
}

fn all_options<'a>(containers: &'a [PodContainer<'_>], spec: &'a PodSpec, path: &str) -> Vec<Options<'a>> {
    let options_of =
        |owner: &str, options| Options { options, path: format!("{owner}.securityContext.windowsOptions") };

    let of_pod = pod_options(spec).map(|options| options_of(path, options));
    let of_containers = containers.iter().filter_map(|entry| Some(options_of(&entry.path, container_options(entry)?)));
    of_pod.into_iter().chain(of_containers).collect()
}

fn validate_options(Options { options, path }: &Options<'_>) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(name) = &options.gmsa_credential_spec_name {
        causes.extend(invalid_each(&format!("{path}.gmsaCredentialSpecName"), name, format::dns_subdomain(name)));
    }

    let at = format!("{path}.gmsaCredentialSpec");
    match options.gmsa_credential_spec.as_ref().map(String::len) {
        Some(0) => causes.push(Cause::invalid(at, "", "gmsaCredentialSpec cannot be an empty string")),
        Some(length) if length > MAX_CREDENTIAL_SPEC_BYTES => {
            causes.push(Cause::too_long(at, MAX_CREDENTIAL_SPEC_BYTES))
        }
        _ => {}
    }

    if options.run_as_user_name.as_deref().is_some_and(|name| !is_account_name(name)) {
        let detail = "must be a Windows account name of the form USER or DOMAIN\\USER";
        causes.push(Cause::invalid(format!("{path}.runAsUserName"), text(&options.run_as_user_name), detail));
    }
    causes
}

fn is_account_name(name: &str) -> bool {
    if name.contains(|character: char| character.is_ascii_control()) {
        return false;
    }

    match name.split_once('\\') {
        Some((domain, user)) => is_domain(domain) && is_user(user),
        None => is_user(name),
    }
}

fn is_domain(domain: &str) -> bool {
    let is_netbios_name = (1..=MAX_NETBIOS_CHARS).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(['/', ':', '*', '?', '"', '<', '>', '|']);
    let is_dns_name = domain.split('.').all(|label| format::dns_label(&label.to_ascii_lowercase()).is_empty());

    domain.len() <= MAX_DOMAIN_BYTES && (is_netbios_name || is_dns_name)
}

fn is_user(user: &str) -> bool {
    const RESERVED: &str = "\"/\\:;|=,+*?<>@[]";

    user.len() <= MAX_USER_BYTES
        && user.contains(|character: char| !matches!(character, '.' | ' '))
        && !user.contains(|character: char| RESERVED.contains(character))
}

/// Either all containers of a pod are host processes, on the host's network, or none is.
fn validate_host_process(containers: &[PodContainer<'_>], spec: &PodSpec, path: &str) -> Vec<Cause> {
    let of_pod = pod_options(spec).and_then(|options| options.host_process);

    let mut causes = Vec::new();
    let mut host_processes = 0;
    for entry in containers {
        let of_container = container_options(entry).and_then(|options| options.host_process);
        host_processes += usize::from(of_container.or(of_pod) == Some(true));

        if let (Some(of_pod), Some(of_container)) = (of_pod, of_container)
            && of_pod != of_container
        {
            let at = format!("{}.securityContext.windowsOptions.hostProcess", entry.path);
            causes.push(Cause::invalid(at, of_container, "must be identical to the pod's hostProcess"));
        }
    }

    if host_processes > 0 && host_processes < containers.len() {
        causes.push(Cause::invalid(path, "", "all containers must be hostProcess containers if any is"));
    }
    if host_processes > 0 && spec.host_network != Some(true) {
        let detail = "must be true if the pod contains hostProcess containers";
        causes.push(Cause::invalid(format!("{path}.hostNetwork"), false, detail));
    }
    causes
}

/// Forbids the fields that Windows does not have.
fn linux_fields(containers: &[PodContainer<'_>], spec: &PodSpec, path: &str) -> Vec<Cause> {
    let fields = [
        ("hostUsers", spec.host_users.is_some()),
        ("hostPID", spec.host_pid == Some(true)),
        ("hostIPC", spec.host_ipc == Some(true)),
        ("shareProcessNamespace", spec.share_process_namespace.is_some()),
    ];
    let mut causes = forbid_set(path, &fields, NOT_ON_WINDOWS);

    if let Some(context) = &spec.security_context {
        causes.extend(linux_pod_fields(context, &format!("{path}.securityContext")));
    }
    for PodContainer { container, path, .. } in containers {
        if let Some(context) = &container.security_context {
            causes.extend(linux_container_fields(context, &format!("{path}.securityContext")));
        }
    }
    causes
}

fn linux_pod_fields(context: &PodSecurityContext, path: &str) -> Vec<Cause> {
    let fields = [
        ("appArmorProfile", context.app_armor_profile.is_some()),
        ("fsGroup", context.fs_group.is_some()),
        ("fsGroupChangePolicy", context.fs_group_change_policy.is_some()),
        ("runAsGroup", context.run_as_group.is_some()),
        ("runAsUser", context.run_as_user.is_some()),
        ("seLinuxChangePolicy", context.se_linux_change_policy.is_some()),
        ("seLinuxOptions", context.se_linux_options.is_some()),
        ("seccompProfile", context.seccomp_profile.is_some()),
        ("supplementalGroups", context.supplemental_groups.is_some()),
        ("supplementalGroupsPolicy", context.supplemental_groups_policy.is_some()),
        ("sysctls", context.sysctls.is_some()),
    ];
    forbid_set(path, &fields, NOT_ON_WINDOWS)
}

fn linux_container_fields(context: &SecurityContext, path: &str) -> Vec<Cause> {
    let fields = [
        ("allowPrivilegeEscalation", context.allow_privilege_escalation.is_some()),
        ("appArmorProfile", context.app_armor_profile.is_some()),
        ("capabilities", context.capabilities.is_some()),
        ("privileged", context.privileged.is_some()),
        ("procMount", context.proc_mount.is_some()),
        ("readOnlyRootFilesystem", context.read_only_root_filesystem.is_some()),
        ("runAsGroup", context.run_as_group.is_some()),
        ("runAsUser", context.run_as_user.is_some()),
        ("seLinuxOptions", context.se_linux_options.is_some()),
        ("seccompProfile", context.seccomp_profile.is_some()),
    ];
    forbid_set(path, &fields, NOT_ON_WINDOWS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_names_have_a_user_and_an_optional_domain() {
        for name in ["a", "Container User", "NT AUTHORITY\\NETWORK SERVICE", "a-long-label.Example.com\\a.b"] {
            assert!(is_account_name(name), "{name}");
        }
        for name in ["", ". .", "a@b", "a\tb", "a\\", "\\a", "a\\b\\c", ".a\\b", "a long name with spaces\\a"] {
            assert!(!is_account_name(name), "{name}");
        }
    }
}
