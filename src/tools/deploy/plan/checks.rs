//! Checks on the hosts of the cluster file that need neither the new binary nor the API.

use super::{files, ports, settings, upgrade};
use crate::input::{Input, LocalState};
use crate::observe::HostFacts;
use crate::problem::Problem;
use crate::remote::paths;
use raftsman_config::{HostConfig, HostEntry, Role};
use std::collections::BTreeMap;

const MIN_KERNEL: (u32, u32) = (5, 12);
const MIN_RESTIC: (u32, u32) = (0, 14);
const MAX_CLOCK_SKEW_SECONDS: i64 = 30;
const MIN_DATA_FREE: u64 = 1 << 30;
const RESET_ADVICE: &str = "to erase it, run `raftsman reset` there";

/// The facts of the hosts that could be reached, by name.
pub type Facts = BTreeMap<String, HostFacts>;

/// The ID that the hosts of this cluster have; `None` if none is configured. If they disagree, the local directory
/// decides, then the number of masters.
pub fn cluster_id(input: &Input, local: &LocalState, facts: &Facts) -> Option<String> {
    let configs = facts.values().filter_map(|facts| facts.config.as_ref());
    let configs: Vec<&HostConfig> = configs.filter(|config| config.cluster == input.file.cluster).collect();
    let masters = |id: &str| configs.iter().filter(|it| it.cluster_id == id && it.has_role(Role::Master)).count();
    let ids = configs.iter().map(|config| &config.cluster_id);
    ids.max_by_key(|id| (local.cluster_id.as_ref() == Some(*id), masters(id))).cloned()
}

pub fn check_hosts(input: &Input, local: &LocalState, all: &Facts) -> Vec<Problem> {
    let id = cluster_id(input, local, all);
    let own = all.values().filter(|facts| facts.config.as_ref().is_some_and(|it| Some(&it.cluster_id) == id.as_ref()));
    let known_cas: Vec<&String> =
        own.filter_map(|facts| facts.ca_certificate.as_ref()).chain(&local.ca_certificate).collect();

    let mut problems = Vec::from_iter(upgrade::check_window(&input.file.cluster, all));
    // The old cluster's hosts, credentials and retired token keys would all be valid in the new one.
    if local.is_used && id.is_none() && all.len() == input.file.hosts.len() {
        let cause = "the local CA belongs to a cluster that has run, but no host in the file is part of it";
        let remedy =
            "If its masters are lost, restore a backup. For a new cluster, choose another directory with --out.";
        problems.push(Problem::new(&input.file.cluster, cause, remedy));
    }

    for host in &input.file.hosts {
        let Some(facts) = all.get(&host.name) else { continue };
        let mut check = HostCheck { input, host, facts, problems: &mut problems };
        if let Some((other, _)) = all.iter().find(|(name, it)| **name != host.name && it.machine == facts.machine) {
            check.fail(format!("is the same machine as {other}"), "Correct its address or ssh.host.");
        }

        check.system();
        check.network();
        check.disk_and_binary();
        check.problems.extend(files::problems(input, host, facts));
        match &facts.config {
            Some(config) => check.configured(config, id.as_deref(), local),
            None => check.unconfigured(&known_cas),
        }
    }

    problems
}

struct HostCheck<'a> {
    input: &'a Input,
    host: &'a HostEntry,
    facts: &'a HostFacts,
    problems: &'a mut Vec<Problem>,
}

impl HostCheck<'_> {
    fn fail(&mut self, cause: impl Into<String>, remedy: impl Into<String>) {
        self.problems.push(Problem::new(&self.host.name, cause, remedy));
    }

    fn system(&mut self) {
        let facts = self.facts;
        let mut numbers = facts.kernel.split(|it: char| !it.is_ascii_digit()).map(|it| it.parse().unwrap_or(0));
        if (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < MIN_KERNEL {
            let (major, minor) = MIN_KERNEL;
            self.fail(format!("runs Linux {}", facts.kernel), format!("Upgrade to Linux {major}.{minor} or newer."));
        }

        if self.host.roles.contains(&Role::Node) && !facts.missing_features.is_empty() {
            let cause = format!("the kernel lacks {}", facts.missing_features.join(", "));
            self.fail(cause, "Install the kernel's modules, or enable the controllers on its command line.");
        }

        let mut numbers = facts.restic.split('.').map(|it| it.parse().unwrap_or(0));
        let needs_restic = self.input.file.backup.as_ref().is_some_and(|backup| backup.covers_volumes());
        if needs_restic && (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < MIN_RESTIC {
            let (major, minor) = MIN_RESTIC;
            self.fail(
                format!("lacks restic {major}.{minor} or newer, which backup.volumes needs"),
                "Install the package restic.",
            );
        }

        if !facts.has_systemd {
            self.fail("does not run systemd", "Use `raftsman pki init` with your own service manager instead.");
        }

        if facts.clock_skew.saturating_abs() > MAX_CLOCK_SKEW_SECONDS {
            let direction = if facts.clock_skew > 0 { "ahead of" } else { "behind" };
            let cause = format!("its clock is {} s {direction} this machine's", facts.clock_skew.saturating_abs());
            self.fail(cause, "Synchronize both clocks, for example with `timedatectl set-ntp true`.");
        }
    }

    fn network(&mut self) {
        let host = self.host;
        let facts = self.facts;
        for address in std::iter::once(host.address).chain(host.second_address) {
            if !facts.addresses.contains(&address) {
                let own = facts.addresses.iter().filter(|own| !own.is_loopback());
                let own: Vec<String> = own.map(ToString::to_string).collect();
                let cause = format!("has no address {address}, only {}", own.join(", "));
                self.fail(cause, "Use one of these. An address that is only for SSH belongs in ssh.host.");
            }
        }
        self.problems.extend(ports::problems(&self.input.file, host, facts));
    }

    fn disk_and_binary(&mut self) {
        let input = self.input;
        let facts = self.facts;
        if facts.config.is_none() && facts.data_free < MIN_DATA_FREE {
            let cause = format!("{} has {} MiB free", input.file.data_dir.display(), facts.data_free >> 20);
            self.fail(cause, format!("Free {} MiB, or choose another dataDir.", MIN_DATA_FREE >> 20));
        }

        let Some(binary) = input.binary_for(&facts.architecture) else {
            let built: Vec<&str> = input.binaries.iter().map(|binary| binary.architecture).collect();
            let cause = format!("its CPU is {}, but the binary is for {}", facts.architecture, built.join(" and "));
            return self.fail(cause, "Pass one --binary for each architecture.");
        };

        let installed = facts.installed.as_ref();
        if installed.is_none_or(|installed| installed.sha256 != binary.sha256) && facts.binary_free < binary.size {
            let cause = format!("/usr/local/bin has {} MiB free", facts.binary_free >> 20);
            self.fail(cause, format!("Free {} MiB for the binary.", binary.size.div_ceil(1 << 20)));
        }

        if let Some(installed) = installed.filter(|installed| !binary.is_explicit && is_newer(&installed.version)) {
            let cause = format!("has {}, which is newer than this one", installed.version);
            self.fail(cause, "Deploy with that version. To roll back, name the older binary with --binary.");
        }
    }

    fn configured(&mut self, config: &HostConfig, id: Option<&str>, local: &LocalState) {
        let host_cluster = format!("cluster {} ({})", config.cluster, config.cluster_id);
        if Some(config.cluster_id.as_str()) != id {
            return self
                .fail(format!("belongs to another {host_cluster}"), format!("Check its address; {RESET_ADVICE}."));
        }

        if let Some(other) = local.cluster_id.as_ref().filter(|local| **local != config.cluster_id) {
            let remedy = "Check its address, or choose another directory with --out.";
            return self.fail(format!("belongs to {host_cluster}, but the local CA is that of {other}"), remedy);
        }

        if let Err(error) = settings::parse_record(self.facts.deployed_settings.as_deref()) {
            let path = self.input.file.config_dir.join(paths::DEPLOYED_SETTINGS);
            let remedy = "Delete it. Settings that the cluster file no longer has then stay on the host.";
            return self.fail(format!("{} is malformed: {error}", path.display()), remedy);
        }

        let merged = match settings::merge(&self.input.file, self.host, config, self.facts.deployed_settings.as_deref())
        {
            Ok(merged) => merged,
            Err(error) => return self.fail(error.to_string(), "Correct the cluster file or the host's config.yaml."),
        };

        for change in &merged.forbidden {
            let remedy = if change.is_cluster_wide {
                "Restore the value in the cluster file. Only a new cluster can have another."
            } else {
                "Restore the value in the cluster file, or remove the host in one run and add it in the next."
            };
            self.fail(format!("{} cannot change from {} to {}", change.field, change.from, change.to), remedy);
        }

        if !merged.edited.is_empty() && !self.input.overwrite {
            let cause = format!("config.yaml was edited and differs from the file in {}", merged.edited.join(", "));
            self.fail(cause, "Copy the host's values into the cluster file, or replace them with --overwrite.");
        }
    }

    fn unconfigured(&mut self, known_cas: &[&String]) {
        let file = &self.input.file;
        let facts = self.facts;
        if let Some(entry) = &facts.foreign_data {
            let cause = format!("dataDir also holds {entry}, which other users could no longer reach");
            self.fail(cause, format!("Choose a directory of its own, such as {}/raftsman.", file.data_dir.display()));
        }
        if let Some(defect) = facts.data_defect.as_ref().filter(|_| self.host.roles.contains(&Role::Node)) {
            self.fail(format!("{} {defect}", file.data_dir.display()), "Choose a dataDir on a local disk.");
        }
        if facts.is_confined {
            let remedy = "raftsman has no SELinux policy. Enable the module `unconfined`, or make SELinux permissive.";
            self.fail("SELinux enforces a policy without an unconfined domain", remedy);
        }

        let config = file.config_dir.join("config.yaml");
        let remedy = format!("Put its configuration at {}, or move the directory away.", config.display());
        if facts.has_data {
            self.fail(format!("has data in {} but no configuration", file.data_dir.display()), remedy);
        } else if facts.ca_certificate.as_ref().map_or(facts.has_ca_key, |ca| !known_cas.contains(&ca)) {
            // Keys of this cluster's CA are left from an interrupted installation.
            self.fail("has a pki directory with keys of an unknown CA, but no configuration", remedy);
        } else if facts.has_ca_key && !self.host.roles.contains(&Role::Master) {
            self.fail(
                "has the CA's key, which only masters may have",
                "Delete ca.key and sa.key in its pki directory, and their targets if they are symlinks.",
            );
        }
    }
}

/// Whether the output of `raftsman --version` names a later release than this one. Commits of one release have no order.
fn is_newer(output: &str) -> bool {
    let theirs = output.split_whitespace().nth(1).and_then(|number| semver::Version::parse(number).ok());
    let ours = semver::Version::parse(raftsman_util::version::RELEASE).ok();

    theirs.zip(ours).is_some_and(|(theirs, ours)| theirs.cmp_precedence(&ours).is_gt())
}
