//! The flags of `chaos run` and `chaos explore`, which add to or override a scenario file.

use super::kinds::FaultKind;
use super::reference::Reference;
use super::scenario::{ProbeSpec, Scenario, VerifySpec, WritesSpec};
use super::step::Time;
use super::{via, zones};
use anyhow::{Context, ensure};
use clap::Args;
use raftsman_client::duration_flags::parse_duration;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Debug, Args)]
pub struct RunOptions {
    #[command(flatten)]
    pub test: TestOptions,
    /// Duration of the run [default: 3m to 15m, enough to reach each workload; or until the application has recovered
    /// from the scenario's faults]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub length: Option<Duration>,
    /// Duration of each fault
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    pub lasting: Duration,
    /// Time between the end of one fault and the start of the next
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_duration)]
    pub every: Duration,
}

#[derive(Debug, Args)]
pub struct ExploreOptions {
    #[command(flatten)]
    pub test: TestOptions,
    /// Time after which no new trial starts; shrinking may take longer
    #[arg(long = "for", value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    pub budget: Duration,
    /// Duration of each fault [default: 12s, or 4s more than the longest outage allowed plus the probe timeout]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub lasting: Option<Duration>,
    /// Where to write the smallest scenario that fails
    #[arg(long, value_name = "FILE", default_value = "raftsman-chaos.yaml")]
    pub save: PathBuf,
}

#[derive(Debug, Args)]
pub struct TestOptions {
    /// Scenario file
    #[arg(value_name = "SCENARIO")]
    pub file: Option<PathBuf>,
    /// Manifests of the application, applied first; their pods are the targets; - reads standard input
    #[arg(short, long, value_name = "FILE")]
    filename: Vec<String>,
    /// Target only pods in these namespaces
    #[arg(short, long, value_name = "NAME", value_delimiter = ',')]
    namespace: Vec<String>,
    /// Target only pods with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Target only pods of these workloads, such as deployment/web
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    workload: Vec<Reference>,
    /// List what each fault could hit, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask before faults that can hit pods outside the targets
    #[arg(short, long)]
    pub yes: bool,
    /// An http://, https:// or tcp:// URL of the application, probed five times per second; may be repeated
    #[arg(long, value_name = "URL")]
    probe: Vec<String>,
    /// A shell command that must succeed, run once per second; may be repeated
    #[arg(long, value_name = "COMMAND")]
    probe_command: Vec<String>,
    /// A condition that must hold, such as deployment/web=Available; may be repeated
    #[arg(long, value_name = "KIND/NAME=TYPE")]
    probe_condition: Vec<String>,
    /// Run the probes and commands of these flags in a pod of this object [default: on this machine]
    #[arg(long, value_name = "KIND/NAME")]
    from: Option<Reference>,
    /// Minimum percentage of each probe's requests that must succeed [default: 99; with --max-outage, of those outside
    /// one period of that length for each fault]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    answered: Option<f64>,
    /// Longest outage allowed
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    max_outage: Option<Duration>,
    /// Limit on the 99th percentile of the latency of successful requests
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    max_latency: Option<Duration>,
    /// Timeout for each probe and write [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    probe_timeout: Option<Duration>,
    /// A shell command that must succeed after the faults
    #[arg(long, value_name = "COMMAND")]
    verify: Option<String>,
    /// A shell command that stores the number {id}; exit status 0 acknowledges the write
    #[arg(long, value_name = "COMMAND", requires = "read")]
    write: Option<String>,
    /// A shell command that prints all stored numbers, or the number {id} if it is stored
    #[arg(long, value_name = "COMMAND", requires = "write")]
    read: Option<String>,
    /// Inject only these faults [default: chosen from those that this cluster supports]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub fault: Vec<FaultKind>,
    /// A zone for zone-loss, such as a=m1,n1; may be repeated [default: the nodes, grouped by their zone label]
    #[arg(long, value_name = "NAME=HOSTS", value_parser = zones::Zone::parse)]
    pub zone: Vec<zones::Zone>,
    /// Targets of cluster-loss and cluster-cut: local clusters, or with --via kubeconfig contexts [default: the hub's
    /// other members on this machine]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub member: Vec<String>,
    /// Random seed for the order of faults [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Kill nodes and pods even where a disruption budget forbids it
    #[arg(long)]
    ignore_budgets: bool,
    /// Inject faults into the machines of a remote cluster, using this prefix to run commands as root: 'ssh
    /// root@{address}' or 'ssh {name} sudo' [default: only faults possible through the API]
    #[arg(long, value_name = "COMMAND", value_parser = via::Template::parse)]
    pub via: Option<via::Template>,
    /// Path of the HTML report
    #[arg(long, value_name = "FILE", default_value = "raftsman-chaos.html")]
    pub report: PathBuf,
    /// Also write the result as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Also write the result as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
}

impl TestOptions {
    pub fn choose_seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    pub fn scenario(&self) -> anyhow::Result<Scenario> {
        let mut scenario = match &self.file {
            Some(file) => Scenario::read(file).with_context(|| format!("scenario {}", file.display()))?,
            None => Scenario::default(),
        };

        self.add_targets(&mut scenario);
        self.add_checks(&mut scenario);
        scenario.validate()?;

        let uses_from =
            self.probe.len() + self.probe_command.len() > 0 || self.verify.is_some() || self.write.is_some();
        ensure!(uses_from || self.from.is_none(), "--from needs --probe, --probe-command, --verify or --write");
        ensure!(
            self.dry_run || !scenario.probes.is_empty() || scenario.checks_data(),
            "nothing checks the application; pass --probe URL, another probe, --verify, or --write and --read"
        );
        Ok(scenario)
    }

    fn add_targets(&self, scenario: &mut Scenario) {
        scenario.manifests.extend_from_slice(&self.filename);
        scenario.ignore_budgets |= self.ignore_budgets;

        let targets = &mut scenario.targets;
        if !self.namespace.is_empty() {
            targets.namespaces.clone_from(&self.namespace);
        }
        if !self.workload.is_empty() {
            targets.workloads.clone_from(&self.workload);
        }
        if self.selector.is_some() {
            targets.selector.clone_from(&self.selector);
        }
    }

    fn add_checks(&self, scenario: &mut Scenario) {
        let origin = || ProbeSpec { from: self.from.clone(), ..ProbeSpec::default() };
        for url in &self.probe {
            scenario.probes.push(match url.strip_prefix("tcp://") {
                Some(address) => ProbeSpec { tcp: Some(address.trim_end_matches('/').to_owned()), ..origin() },
                None => ProbeSpec { http: Some(url.clone()), ..origin() },
            });
        }
        for command in &self.probe_command {
            scenario.probes.push(ProbeSpec { command: Some(command.clone()), ..origin() });
        }
        for condition in &self.probe_condition {
            scenario.probes.push(ProbeSpec { condition: Some(condition.clone()), ..ProbeSpec::default() });
        }

        let limits = &mut scenario.limits;
        limits.answered = self.answered.or(limits.answered);
        limits.outage = self.max_outage.map(Time).or(limits.outage);
        limits.latency = self.max_latency.map(Time).or(limits.latency);
        limits.timeout = self.probe_timeout.map(Time).or(limits.timeout);

        if let Some(command) = self.verify.clone() {
            scenario.verify = Some(VerifySpec { command, from: self.from.clone() });
        }
        if let Some((write, read)) = self.write.clone().zip(self.read.clone()) {
            scenario.writes = Some(WritesSpec { write, read, from: self.from.clone() });
        }
    }
}

fn percent(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent)).ok_or("expected a number from 0 to 100")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_threshold_out_of_range() {
        assert_eq!(percent("99.5"), Ok(99.5));
        for text in ["-1", "101", "NaN", "inf", ""] {
            assert!(percent(text).is_err(), "{text}");
        }
    }
}
