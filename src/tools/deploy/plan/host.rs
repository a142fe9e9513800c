//! Plans the changes on one host of the cluster file.

use super::step::HostChange;
use super::{Planner, files, ports, roles, settings};
use crate::observe::{HostBinary, HostFacts, Service};
use crate::problem::Problem;
use crate::remote::paths;
use crate::unit;
use raftsman_api::node_labels::node_may_register;
use raftsman_config::{ClusterFile, HostConfig, HostEntry, MasterAddress, Role};
use std::net::IpAddr;
use x509_parser::extensions::GeneralName;

impl Planner<'_> {
    /// The difference between a host and the file. `masters` replaces its list of masters, if it is known.
    pub(super) fn host_change(&mut self, host: &HostEntry, masters: Option<&[MasterAddress]>) -> Option<HostChange> {
        let facts = self.observed.facts.get(&host.name)?;
        let binary = self.observed.binaries.get(&host.name)?;
        self.try_host_change(host, facts, binary, masters)
            .map_err(|error| self.fail(&host.name, error.to_string(), "Correct the cluster file."))
            .ok()
    }

    fn try_host_change(
        &mut self,
        host: &HostEntry,
        facts: &HostFacts,
        binary: &HostBinary,
        masters: Option<&[MasterAddress]>,
    ) -> serde_json::Result<HostChange> {
        let input = self.input;
        let timing = self.interim_timing(host).unwrap_or_else(|| self.wanted_timing());
        let adjusted = (timing != input.file.timing).then(|| ClusterFile { timing, ..input.file.clone() });
        let file = adjusted.as_ref().unwrap_or(&input.file);

        let unit = self.unit_change(&host.name, facts, binary);
        let mut reasons = Vec::new();
        let mut config = match &facts.config {
            None => {
                reasons.extend(host.roles.iter().map(|role| format!("{role:?}").to_lowercase()));
                reasons.push(binary.version.clone());
                HostConfig { timing: file.timing, ..self.new_config(host) }
            }
            Some(current) => {
                if roles::needs_reinstall(host, current) {
                    self.fail(
                        &host.name,
                        "its roles cannot change without a quorum",
                        "Deploy its previous roles first.",
                    );
                }

                let merged = settings::merge(file, host, current, facts.deployed_settings.as_deref())?;
                self.warn_about_settings(host, facts, &merged);
                let has_changes = !merged.changed.is_empty();
                reasons.extend(restart_reasons(facts, binary, unit.as_deref(), merged.changed));

                if has_changes { merged.config } else { current.clone() }
            }
        };

        for problem in config.validate() {
            self.fail(&host.name, problem, "Correct the cluster file or the host's config.yaml.");
        }

        // The checks of the hosts precede the choice of a backend.
        let chosen = self.observed.network.map(|network| network.backend).filter(|_| file.network.backend.is_none());
        self.problems.extend(ports::backend_problem(file, host, facts, chosen));
        self.plan.warnings.extend(ports::warnings(file, host, facts, &config.kubelet, chosen.or(file.network.backend)));

        let outdated_files = files::outdated(input, host, facts);
        let obsolete_files = files::obsolete(input, facts);
        reasons.extend(outdated_files.iter().map(|file| format!("write {}", file.path.display())));
        reasons.extend(obsolete_files.iter().map(|path| format!("delete {}", path.display())));

        let restart = !reasons.is_empty();

        // A running host learns of membership changes by itself. The list is for its next start.
        if let Some(masters) = masters.filter(|masters| !lists_masters(&config, masters)) {
            config.masters = masters.to_vec();
            reasons.extend(facts.config.is_some().then(|| "list of masters".to_owned()));
        }

        let settings_record =
            Some(settings::record(file, host)?).filter(|it| Some(it) != facts.deployed_settings.as_ref());
        if reasons.is_empty() {
            reasons.extend((!facts.is_enabled).then(|| "enable the service".to_owned()));
            reasons.extend(settings_record.is_some().then(|| "record its settings".to_owned()));
        }

        Ok(HostChange {
            is_new: facts.config.is_none(),
            gains_node_role: config.has_role(Role::Node)
                && facts.config.as_ref().is_some_and(|current| !current.has_role(Role::Node)),
            files: outdated_files,
            obsolete_files,
            write_config: facts.config.as_ref() != Some(&config),
            settings_record,
            install_binary: binary.is_staged(),
            enable: unit.is_some() || !facts.is_enabled,
            unit,
            restart,
            removed_labels: removed_labels(host, facts, &config),
            reasons,
            config,
        })
    }

    fn new_config(&self, host: &HostEntry) -> HostConfig {
        let file = &self.input.file;
        let mut config = file.host_config(host, &self.observed.cluster_id);
        config.network.detected = self.observed.network;
        config
    }

    /// The unit to install. A host that has the wanted binary from the Debian package keeps the package's unit.
    fn unit_change(&mut self, name: &str, facts: &HostFacts, binary: &HostBinary) -> Option<String> {
        let wanted = unit::render(&binary.unit, &self.input.file.config_dir, &self.input.file.data_dir);
        let is_packaged = binary.path == paths::PACKAGED_BINARY && wanted.contains(" /etc/raftsman/config.yaml");
        if is_packaged || facts.unit.as_ref() == Some(&wanted) {
            return None;
        }

        let is_edited = |installed: &String| unit::is_edited(installed, facts.deployed_unit.as_deref(), &wanted);
        if facts.unit.as_ref().is_some_and(is_edited) && !self.input.overwrite {
            self.problems.push(Problem::new(
                name,
                format!("{} was edited", paths::UNIT),
                "Move the changes to a drop-in with `systemctl edit raftsman`, then replace the unit with --overwrite.",
            ));
        }

        Some(if binary.is_staged() { wanted } else { wanted.replace(paths::BINARY, &binary.path) })
    }

    fn warn_about_settings(&mut self, host: &HostEntry, facts: &HostFacts, merged: &settings::Merged) {
        let name = &host.name;
        let warnings = &mut self.plan.warnings;
        if !merged.kept.is_empty() {
            warnings.push(format!("{name} keeps settings that the cluster file lacks: {}", merged.kept.join(", ")));
        }
        if merged.changed.iter().any(|field| field == "network.dns") {
            warnings.push(format!("{name}: network.dns only seeds a new cluster; edit the ConfigMap cluster-dns"));
        }

        let certified = facts.certificate.as_deref().and_then(alternative_names).unwrap_or_default();
        let canonical =
            |name: &String| name.parse::<IpAddr>().map_or_else(|_| name.to_lowercase(), |ip| ip.to_string());
        for missing in host.names.iter().filter(|wanted| !certified.contains(&canonical(wanted))) {
            let remedy = if host.roles.contains(&Role::Master) {
                format!("add it to all masters with `raftsman pki names --add '{missing}'`")
            } else {
                "issue another with `raftsman pki issue`".to_owned()
            };
            warnings.push(format!("the certificate of {name} lacks {missing}; {remedy}"));
        }
    }
}

/// Why an installed host has to restart. `unit` is the one to install.
fn restart_reasons(
    facts: &HostFacts,
    binary: &HostBinary,
    unit: Option<&str>,
    changed_settings: Vec<String>,
) -> Vec<String> {
    let runs_other = matches!(&facts.service, Service::Running(sha256) if *sha256 != binary.sha256);

    let mut reasons = Vec::new();
    reasons.extend((binary.is_staged() || runs_other).then(|| format!("binary: {}", binary.version)));
    reasons.extend(unit.is_some().then(|| "systemd unit".to_owned()));
    reasons.extend(changed_settings);
    reasons.extend(facts.restart_pending.then(|| "interrupted update".to_owned()));
    reasons.extend((!matches!(facts.service, Service::Running(_))).then(|| "not running".to_owned()));

    reasons
}

/// Whether `config` lists exactly these masters, in any order.
fn lists_masters(config: &HostConfig, masters: &[MasterAddress]) -> bool {
    masters.len() == config.masters.len() && masters.iter().all(|master| config.masters.contains(master))
}

/// The labels that the host has now and `config` lacks.
fn removed_labels(host: &HostEntry, facts: &HostFacts, config: &HostConfig) -> Vec<String> {
    // The host itself reports its old labels, and must not get one removed that only an administrator may set.
    let may_set = |key: &&String| host.roles.contains(&Role::Master) || node_may_register(key);
    let old_labels = facts.config.iter().flat_map(|current| current.node_labels.keys());

    old_labels.filter(may_set).filter(|key| !config.node_labels.contains_key(*key)).cloned().collect()
}

fn alternative_names(certificate: &str) -> Option<Vec<String>> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;

    let names =
        certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_lowercase()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
            }
            _ => None,
        });
    Some(names.collect())
}
