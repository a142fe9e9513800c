//! The health endpoints: `/healthz`, `/livez` and `/readyz`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/server/healthz/healthz.go`.

use super::response::{HttpResponse, bytes};
use std::fmt::Write as _;

/// A health check's name and result.
pub(crate) type Check = (&'static str, Result<(), String>);

/// The response for a health path such as `readyz` or `readyz/raft`.
pub(crate) fn health(path: &str, verbose: bool, checks: &[Check]) -> HttpResponse {
    let (endpoint, selected) = path.split_once('/').unwrap_or((path, ""));
    // Monitors check Kubernetes' store under the name `etcd`.
    let selected = if selected == "etcd" && endpoint == "readyz" { "raft" } else { selected };

    let considered: Vec<&Check> = checks.iter().filter(|(name, _)| selected.is_empty() || *name == selected).collect();
    if !selected.is_empty() && considered.is_empty() {
        return bytes(404, "text/plain; charset=utf-8", format!("{endpoint} has no check {selected:?}\n"));
    }

    let failed = considered.iter().any(|(_, result)| result.is_err());
    if !failed && !verbose {
        return bytes(200, "text/plain; charset=utf-8", "ok");
    }

    let mut out = String::new();
    for (name, result) in considered {
        let _ = match result {
            Ok(()) => writeln!(out, "[+]{name} ok"),
            Err(reason) => writeln!(out, "[-]{name} failed: {reason}"),
        };
    }
    let _ = writeln!(out, "{endpoint} check {}", if failed { "failed" } else { "passed" });

    bytes(if failed { 500 } else { 200 }, "text/plain; charset=utf-8", out)
}
