//! Builds a container's OCI runtime spec. Pure.

use crate::interface::{BlockDevice, ContainerSpec, ImageConfig, MountPropagation, PodSpec, RuntimeError, Security};
use crate::pods::mount_guard::MountGuard;
use crate::pods::mounts::{ImageVolume, mounts};
use crate::pods::users::User;
use crate::supervisor::protocol::Privileges;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// The default capabilities of Docker and containerd.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

const ALL_CAPABILITIES: &[&str] = &[
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "AUDIT_WRITE",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "IPC_OWNER",
    "KILL",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_RAW",
    "PERFMON",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_CHROOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The kubelet's default masked paths.
const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];

const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The PID namespace of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PidNamespace {
    Private,
    Host,
    /// An existing namespace, by path.
    Joined(PathBuf),
}

impl PidNamespace {
    /// The pod-wide setting, for the pod in `directory`.
    pub(crate) fn for_pod(pod: &PodSpec, directory: &Path) -> Self {
        if pod.host_pid {
            Self::Host
        } else if pod.share_pid {
            Self::Joined(directory.join(crate::supervisor::pid_namespace_file()))
        } else {
            Self::Private
        }
    }
}

/// A device node of the host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostDevice {
    pub path: PathBuf,
    /// `c` or `b`.
    pub kind: char,
    pub major: u64,
    pub minor: u64,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Debug, Clone)]
pub(crate) struct SpecInputs<'a> {
    pub pod: &'a PodSpec,
    pub container: &'a ContainerSpec,
    pub image: &'a ImageConfig,
    pub user: &'a User,
    /// The pod's directory.
    pub directory: &'a Path,
    pub pid_namespace: &'a PidNamespace,
    /// The termination message file on the host.
    pub termination_message: &'a Path,
    /// The container's cgroup path.
    pub cgroup: &'a str,
    /// The host has only cgroup v2.
    pub unified: bool,
    /// An OOM kill can take the whole container, as Kubernetes configures on cgroup v2.
    pub oom_group: bool,
    /// The v1 hierarchies in which containers have cgroups.
    pub v1_mounts: &'a [PathBuf],
    /// Devices of the host, for a privileged container.
    pub devices: &'a [HostDevice],
    /// Image volumes that stay writable under a read-only root.
    pub image_volumes: &'a [ImageVolume],
    /// Present if a mount point lies inside another mount.
    pub mount_guard: Option<&'a MountGuard>,
    /// Host-specific paths to mask in addition to the defaults.
    pub extra_masked_paths: &'a [String],
    pub app_armor: Option<&'a str>,
}

/// The command line: the image's entrypoint and cmd, overridden by `command` and `args`.
pub(crate) fn command(container: &ContainerSpec, image: &ImageConfig) -> Vec<String> {
    // Dockerfiles reset their base image's entrypoint with `[""]`.
    let entrypoint = if image.entrypoint == [""] { Vec::new() } else { image.entrypoint.clone() };

    let (mut line, rest) = match (container.command.is_empty(), container.args.is_empty()) {
        (false, _) => (container.command.clone(), &container.args),
        (true, false) => (entrypoint, &container.args),
        (true, true) => (entrypoint, &image.cmd),
    };
    line.extend(rest.iter().cloned());
    line
}

/// The environment: defaults, then the image's variables, then the container's. Later values win.
pub(crate) fn environment(pod: &PodSpec, container: &ContainerSpec, image: &ImageConfig, user: &User) -> Vec<String> {
    let mut variables: Vec<(String, String)> = vec![
        ("PATH".to_owned(), DEFAULT_PATH.to_owned()),
        ("HOSTNAME".to_owned(), pod.nodename().to_owned()),
        ("HOME".to_owned(), user.home.clone()),
    ];
    if container.tty {
        variables.push(("TERM".to_owned(), "xterm".to_owned()));
    }
    let from_image = image.env.iter().map(|line| {
        let (name, value) = line.split_once('=').unwrap_or((line, ""));
        (name.to_owned(), value.to_owned())
    });

    let mut positions: HashMap<String, usize> = variables.iter().map(|(name, _)| name.clone()).zip(0..).collect();
    for (name, value) in from_image.chain(container.env.iter().cloned()) {
        let position = *positions.entry(name.clone()).or_insert(variables.len());
        match variables.get_mut(position) {
            Some(existing) => existing.1 = value,
            None => variables.push((name, value)),
        }
    }
    // As in runc. With an empty HOME, libcontainer would run a libc user lookup in the container with full root
    // privileges.
    for (_, home) in variables.iter_mut().filter(|(name, value)| name == "HOME" && value.is_empty()) {
        home.clone_from(&user.home);
    }
    variables.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// The capabilities to keep and the seccomp mode.
pub(crate) fn privileges(security: &Security) -> Privileges {
    if security.privileged {
        return Privileges { capabilities: None, seccomp: false, own_seccomp: false };
    }

    let normalize = |name: &String| name.to_uppercase().trim_start_matches("CAP_").to_owned();
    let add: Vec<String> = security.add_capabilities.iter().map(normalize).collect();
    let drop: Vec<String> = security.drop_capabilities.iter().map(normalize).collect();
    let all = |names: &[String]| names.iter().any(|name| name == "ALL");

    // containerd's order: add ALL, drop ALL, add by name, drop by name.
    let mut kept: Vec<String> = match (all(&add), all(&drop)) {
        (_, true) => Vec::new(),
        (true, false) => ALL_CAPABILITIES.iter().map(|name| (*name).to_owned()).collect(),
        (false, false) => DEFAULT_CAPABILITIES.iter().map(|name| (*name).to_owned()).collect(),
    };
    kept.extend(add.into_iter().filter(|name| name != "ALL"));
    kept.retain(|name| !drop.contains(name));
    kept.sort();
    kept.dedup();

    Privileges {
        capabilities: Some(kept),
        seccomp: security.seccomp_default,
        own_seccomp: security.seccomp_profile.is_some(),
    }
}

pub(crate) fn working_dir(container: &ContainerSpec, image: &ImageConfig) -> String {
    let dir = container.working_dir.clone().unwrap_or_else(|| image.working_dir.clone());
    if dir.is_empty() { "/".to_owned() } else { dir }
}

/// The `process` object of the spec. Also used for exec.
pub(crate) fn process(
    user: &User,
    args: &[String],
    env: &[String],
    tty: bool,
    no_new_privileges: bool,
    app_armor: Option<&str>,
) -> Value {
    let mut process = json!({
        "terminal": tty,
        "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
        "args": args,
        "env": env,
        // The executor creates and enters the working directory. It also drops capabilities, after loading seccomp.
        "cwd": "/",
    });

    if no_new_privileges {
        process["noNewPrivileges"] = json!(true);
    }
    if let Some(profile) = app_armor {
        process["apparmorProfile"] = json!(profile);
    }

    process
}

/// Builds the complete spec (`config.json`).
pub(crate) fn build_spec(inputs: &SpecInputs<'_>) -> Result<Value, RuntimeError> {
    let SpecInputs { pod, container, image, user, .. } = *inputs;
    let security = &container.security;

    let args = command(container, image);
    if args.is_empty() {
        return Err(RuntimeError::Transient(format!(
            "container \"{}\": no command specified by the container or its image",
            container.name
        )));
    }

    let working_dir = working_dir(container, image);
    if !working_dir.starts_with('/') {
        return Err(RuntimeError::Invalid(format!(
            "container \"{}\": working directory \"{working_dir}\" is not an absolute path",
            container.name
        )));
    }

    let env = environment(pod, container, image, user);
    let no_new_privileges = security.no_new_privileges && !security.privileged;
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "root": { "path": "rootfs", "readonly": security.read_only_root },
        "process": process(user, &args, &env, container.tty, no_new_privileges, inputs.app_armor),
        "mounts": mounts(inputs),
        "linux": {
            "cgroupsPath": inputs.cgroup,
            "namespaces": namespaces(inputs),
            "resources": resources(container, inputs.oom_group),
        },
    });

    if container.mounts.iter().any(|mount| mount.propagation == MountPropagation::Bidirectional) {
        // Otherwise the container's mounts would not propagate to the host.
        spec["linux"]["rootfsPropagation"] = json!("shared");
    }
    if !container.hooks.is_empty() {
        spec["hooks"] = json!(container.hooks);
    }

    if security.privileged {
        let mounted = |path: &Path| container.mounts.iter().any(|mount| mount.target == path);
        spec["linux"]["devices"] = inputs
            .devices
            .iter()
            .filter(|device| !mounted(&device.path))
            .map(|HostDevice { path, kind, major, minor, mode, uid, gid }| {
                json!({ "path": path, "type": kind.to_string(), "major": major, "minor": minor,
                    "fileMode": mode, "uid": uid, "gid": gid })
            })
            .collect();
    } else if !(security.unmasked_proc && pod.own_users) {
        let masked: Vec<&str> =
            MASKED_PATHS.iter().copied().chain(inputs.extra_masked_paths.iter().map(String::as_str)).collect();
        spec["linux"]["maskedPaths"] = json!(masked);
        spec["linux"]["readonlyPaths"] = json!(READ_ONLY_PATHS);
    }

    Ok(spec)
}

fn namespaces(inputs: &SpecInputs<'_>) -> Value {
    // The net, ipc and uts namespaces are inherited from the supervisor.
    let mut namespaces = vec![json!({ "type": "mount" })];
    match inputs.pid_namespace {
        PidNamespace::Private => namespaces.push(json!({ "type": "pid" })),
        PidNamespace::Joined(path) => namespaces.push(json!({ "type": "pid", "path": path })),
        PidNamespace::Host => {}
    }
    if inputs.unified && !inputs.container.security.privileged {
        namespaces.push(json!({ "type": "cgroup" }));
    }
    json!(namespaces)
}

fn resources(container: &ContainerSpec, oom_group: bool) -> Value {
    let limits = &container.limits;
    let privileged = container.security.privileged;

    let mut cpu = json!({});
    if let Some(shares) = limits.cpu_shares {
        cpu["shares"] = json!(shares);
    }
    if let Some(quota) = limits.cpu_quota.filter(|quota| *quota > 0) {
        cpu["quota"] = json!(quota);
        cpu["period"] = json!(limits.cpu_period.unwrap_or(100_000));
    }

    let mut devices = vec![json!({ "allow": privileged, "access": "rwm" })];
    devices.extend(container.devices.iter().map(|BlockDevice { major, minor, read_only, character }| {
        let access = if *read_only { "rm" } else { "rwm" };
        json!({ "allow": true, "type": if *character { "c" } else { "b" }, "major": major, "minor": minor, "access": access })
    }));

    let mut resources = json!({ "devices": devices });
    if cpu != json!({}) {
        resources["cpu"] = cpu;
    }
    if let Some(memory) = limits.memory.filter(|memory| *memory > 0) {
        resources["memory"] = json!({ "limit": memory });
    }
    if !limits.huge_pages.is_empty() {
        let huge_pages = limits.huge_pages.iter().map(|(size, limit)| json!({ "pageSize": size, "limit": limit }));
        resources["hugepageLimits"] = huge_pages.collect();
    }
    if oom_group {
        resources["unified"] = json!({ "memory.oom.group": "1" });
    }
    if let Some(pids) = limits.pids.filter(|pids| *pids > 0) {
        resources["pids"] = json!({ "limit": pids });
    }

    resources
}

#[cfg(test)]
mod tests;
