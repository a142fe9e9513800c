//! nftables rules for partitions, packet loss and duplication: one table for the bridge, and others for each host's
//! link.

use crate::lab::shell::try_run;
use anyhow::{Context, Result, bail};
use std::io::Write;
use std::process::{Command, Stdio};

/// Name suffixes of the per-link tables.
const LINK_TABLE_SUFFIXES: [&str; 2] = ["loss", "double"];

/// The fault rules of one cluster.
#[derive(Debug, Clone)]
pub struct NetworkRules {
    cluster: String,
}

fn nft(script: &str) -> Result<()> {
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("run nft")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(script.as_bytes())?;
    }

    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("nft: {}: {}", script.trim(), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

impl NetworkRules {
    pub fn new(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned() }
    }

    /// Removes all rules and creates the empty bridge table.
    ///
    /// # Errors
    /// nft fails.
    pub fn reset(&self) -> Result<()> {
        self.remove();
        let table = self.table();
        nft(&format!(
            "table bridge {table} {{\n chain cut {{\n type filter hook forward priority 0; policy accept;\n }}\n }}\n"
        ))
    }

    fn table(&self) -> String {
        format!("chaos_{}", self.cluster.replace('-', "_"))
    }

    /// Matches tables such as `chaos_NAME_HOST_loss`, but not those of a cluster whose name starts with this one's.
    fn owns_link_table(&self, table: &str) -> bool {
        let rest = table.strip_prefix(&self.table()).and_then(|rest| rest.strip_prefix('_'));
        rest.and_then(|rest| rest.split_once('_')).is_some_and(|(_, suffix)| LINK_TABLE_SUFFIXES.contains(&suffix))
    }

    /// A host's interface on the bridge.
    pub fn link(&self, host: &str) -> String {
        format!("{}-{host}", self.cluster)
    }

    /// Drops packets from the first to the second host of each pair, as a partition called `name`.
    ///
    /// # Errors
    /// nft fails.
    pub fn cut(&self, name: &str, pairs: &[(String, String)]) -> Result<()> {
        let table = self.table();
        let quoted = |host: &str| format!("\"{}\"", self.link(host));
        let elements: Vec<String> = pairs.iter().map(|(a, b)| format!("{} . {}", quoted(a), quoted(b))).collect();
        nft(&format!(
            "table bridge {table} {{\n set {name} {{\n type ifname . ifname\n }}\n \
             chain {name} {{\n iifname . oifname @{name} drop\n }}\n chain cut {{\n jump {name}\n }}\n }}\n{}",
            self.elements("add", name, &elements)
        ))
    }

    /// Switches a partition on or off.
    ///
    /// # Errors
    /// nft fails.
    pub fn toggle(&self, name: &str, pairs: &[(String, String)], cut: bool) -> Result<()> {
        let quoted = |host: &str| format!("\"{}\"", self.link(host));
        let elements: Vec<String> = pairs.iter().map(|(a, b)| format!("{} . {}", quoted(a), quoted(b))).collect();
        match cut {
            true => nft(&self.elements("add", name, &elements)),
            false => nft(&format!("flush set bridge {} {name}", self.table())),
        }
    }

    fn elements(&self, verb: &str, name: &str, elements: &[String]) -> String {
        if elements.is_empty() {
            return String::new();
        }
        format!("{verb} element bridge {} {name} {{ {} }}\n", self.table(), elements.join(", "))
    }

    /// Heals the partition called `name`.
    ///
    /// # Errors
    /// nft fails.
    pub fn heal(&self, name: &str) -> Result<()> {
        nft(&format!("flush set bridge {} {name}", self.table()))
    }

    /// Drops a percentage of the packets from a host.
    ///
    /// # Errors
    /// nft fails.
    pub fn drop_packets(&self, host: &str, percent: u32) -> Result<()> {
        let link = self.link(host);
        nft(&format!(
            "table netdev {table}_{host}_loss {{\n chain in {{\n type filter hook ingress device \"{link}\" priority 0;\n \
             numgen random mod 100 < {percent} drop\n }}\n }}\n",
            table = self.table()
        ))
    }

    /// Duplicates a percentage of the packets to a host.
    ///
    /// # Errors
    /// nft fails.
    pub fn duplicate_packets(&self, host: &str, percent: u32) -> Result<()> {
        let link = self.link(host);
        nft(&format!(
            "table netdev {table}_{host}_double {{\n chain out {{\n type filter hook egress device \"{link}\" priority 0;\n \
             numgen random mod 100 < {percent} dup to \"{link}\"\n }}\n }}\n",
            table = self.table()
        ))
    }

    /// Ends a host's packet loss (`loss`) or duplication (`double`).
    pub fn clear(&self, host: &str, suffix: &str) {
        try_run("nft", &["delete", "table", "netdev", &format!("{}_{host}_{suffix}", self.table())]);
    }

    /// Removes all of the cluster's rules.
    pub fn remove(&self) {
        try_run("nft", &["delete", "table", "bridge", &self.table()]);
        let tables = crate::lab::shell::run("nft", &["list", "tables", "netdev"]).unwrap_or_default();
        for name in tables.lines().filter_map(|line| line.strip_prefix("table netdev ")) {
            if self.owns_link_table(name.trim()) {
                try_run("nft", &["delete", "table", "netdev", name.trim()]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_tables_of_other_clusters_are_not_matched() {
        let ours = NetworkRules::new("ca");
        let other = NetworkRules::new("ca-b");
        for table in ["chaos_ca_m1_loss", "chaos_ca_n3_double"] {
            assert!(ours.owns_link_table(table) && !other.owns_link_table(table), "{table}");
        }
        for table in ["chaos_ca_b_m1_loss", "chaos_ca_b_n3_double"] {
            assert!(other.owns_link_table(table) && !ours.owns_link_table(table), "{table}");
        }
        for table in ["chaos_cab_m1_loss", "chaos_ca", "chaos_ca_b", "raftsman-ca"] {
            assert!(!ours.owns_link_table(table), "{table}");
        }
    }
}
