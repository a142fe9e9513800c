//! Kernel namespaces of sysctls.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/component-helpers/node/util/sysctl/namespace.go`.

use k8s_openapi::api::core::v1::PodSpec;

const IPC_PREFIXES: [&str; 4] = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];

/// A kernel namespace that has its own sysctls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SysctlNamespace {
    Network,
    Ipc,
}

impl SysctlNamespace {
    /// The namespace of a sysctl. `None` if it is not namespaced.
    pub fn of(name: &str) -> Option<Self> {
        // Both spellings are valid.
        let name = name.replace('/', ".");
        if name.starts_with("net.") {
            return Some(Self::Network);
        }

        IPC_PREFIXES.iter().any(|prefix| name.starts_with(prefix)).then_some(Self::Ipc)
    }

    /// The field of a pod spec that selects the host's namespace.
    pub fn host_field(self) -> &'static str {
        match self {
            Self::Network => "hostNetwork",
            Self::Ipc => "hostIPC",
        }
    }

    pub fn is_shared_with_host(self, spec: &PodSpec) -> bool {
        match self {
            Self::Network => spec.host_network == Some(true),
            Self::Ipc => spec.host_ipc == Some(true),
        }
    }
}
