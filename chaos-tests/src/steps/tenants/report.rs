//! The report of `raftsman check --tenants`.

use super::testbed::Testbed;
use crate::cluster::CommandOutput;
use anyhow::{Result, ensure};

pub fn lists_gaps(testbed: &Testbed) -> Result<()> {
    let output = check(testbed, testbed.admin.namespace)?;
    ensure!(output.code == 1, "expected exit code 1: {output:?}");

    for gap in ["not a tenant", "pods is unlimited", "replace pod web"] {
        ensure!(output.stdout.contains(gap), "the report lacks {gap:?}: {}", output.stdout);
    }
    Ok(())
}

pub fn passes_tenant(testbed: &Testbed) -> Result<()> {
    let report = check(testbed, testbed.noisy.namespace)?.ok()?;
    ensure!(report.contains("kernel"), "the report does not mention the shared kernel: {report}");

    Ok(())
}

fn check(testbed: &Testbed, namespace: &str) -> Result<CommandOutput> {
    testbed.cluster.raftsman(&format!("check --tenants --namespace {namespace}"))
}
