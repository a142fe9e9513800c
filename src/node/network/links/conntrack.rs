//! The connection tracking settings that kube-proxy makes.
//!
//! Values are only raised, so an administrator's larger ones stay. For that reason established connections keep the
//! kernel's five days, which kube-proxy lowers to one.
//!
//! Mirrors Kubernetes' `pkg/proxy/conntrack/sysctls.go`.

use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;

const CLOSE_WAIT: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait";
const MAX_ENTRIES: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
const BUCKETS: &str = "/proc/sys/net/netfilter/nf_conntrack_buckets";
/// Exists only in the machine's initial network namespace.
const INITIAL_NAMESPACE_SETTING: &str = "/proc/sys/net/core/netdev_max_backlog";

/// With the kernel's 60 s, a later reply to a client that has closed its sending side finds no NAT entry.
const CLOSE_WAIT_SECONDS: usize = 3600;
const ENTRIES_PER_CPU: usize = 32 * 1024;
const MIN_ENTRIES: usize = 128 * 1024;
const ENTRIES_PER_BUCKET: usize = 4;

/// Configures the calling thread's network namespace. Failures are only logged.
pub fn configure() {
    raise(CLOSE_WAIT, CLOSE_WAIT_SECONDS);

    // The table's size is a setting of the whole machine, which a host in a namespace of its own must leave alone.
    if Path::new(INITIAL_NAMESPACE_SETTING).exists() {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let entries = cpus.saturating_mul(ENTRIES_PER_CPU).max(MIN_ENTRIES);

        raise(MAX_ENTRIES, entries);
        raise(BUCKETS, entries / ENTRIES_PER_BUCKET);
    }
}

fn raise(path: &str, minimum: usize) {
    let raised = fs::read_to_string(path).and_then(|current| match current.trim().parse::<usize>() {
        // A maximum of 0 means no limit.
        Ok(current) if current == 0 || current >= minimum => Ok(()),
        _ => fs::write(path, minimum.to_string()),
    });

    if let Err(error) = raised {
        tracing::warn!(path, minimum, %error, "failed to raise a conntrack setting");
    }
}
