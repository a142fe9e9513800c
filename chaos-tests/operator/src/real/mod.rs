//! Real hosts: a local cluster that exists for one sequence.

mod apps;
mod files;
mod machines;
mod observer;
mod steps;
mod ticks;
mod workloads;

use crate::app::manifest;
use crate::hosts::{Hosts, Observation, Shape, Step, WORKLOADS};
use crate::sequence::{Sequence, Verb, name};
use anyhow::{Context, Result};
use jiff::Zoned;
use machines::{Machines, SETUP_TIMEOUT};
use observer::Observer;
use raftsman_chaos_tests::interrupt;
use raftsman_chaos_tests::lab::run;
use raftsman_chaos_tests::results::keep_logs;
use serde_json::Value;
use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Relative to the repository.
const ISOLATE: &str = "scripts/isolate.sh";

/// Restarts this process in a network namespace of its own, unless it is in one.
pub fn isolate() -> Result<()> {
    if run(ISOLATE, &["--check"]).is_ok() {
        return Ok(());
    }

    let error = Command::new(ISOLATE).arg(env::current_exe()?).args(env::args_os().skip(1)).exec();
    Err(error).with_context(|| format!("start {ISOLATE}; run this in the repository's root"))
}

/// Removes its cluster when dropped.
pub struct RealHosts {
    /// Before the machines, so that it stops watching before they are removed.
    observer: Observer,
    machines: Machines,
    shape: Shape,
    /// The objects of each app.
    manifests: Vec<Vec<Value>>,
    /// Each step and observation, with its time.
    transcript: String,
}

impl RealHosts {
    /// Fails only for reasons that would fail every later sequence too.
    pub fn new(cluster: &str, sequence: &Sequence) -> Result<Self> {
        let home = name(&sequence.shape.nodes()[0]);
        let manifests = sequence.apps.iter().enumerate().map(|(index, app)| manifest(app, index, &home)).collect();

        let moves_clocks =
            sequence.actions.iter().any(|action| matches!(action.verb, Verb::ClockAhead | Verb::ClockBehind));
        let machines = Machines::new(cluster, moves_clocks)?;
        let observer = Observer::new(&machines)?;

        Ok(Self { observer, machines, shape: sequence.shape, manifests, transcript: String::new() })
    }

    /// Starts the cluster, and the fixed workloads if the sequence has no apps.
    pub fn create(&mut self) -> Result<()> {
        let nodes = self.shape.nodes();

        self.create_hosts()?;
        self.wait_until_seen("the nodes are ready", |seen| seen.ready_nodes == nodes)?;

        if self.has_apps() {
            self.observer.watch_apps(&self.machines, nodes);
            return Ok(());
        }

        let ticks = self.observer.ticks_dir();
        for workload in WORKLOADS {
            let manifest = workloads::manifest(workload, &name(&nodes[0]), ticks).to_string();
            let created = self.machines.kubectl_with("create --validate=false -f-", &manifest)?;
            created.ok().with_context(|| format!("create {workload:?}"))?;
        }
        self.machines.wait("the pods run", SETUP_TIMEOUT, || Ok(files::entries(ticks)?.len() >= WORKLOADS.len()))
    }

    fn create_hosts(&mut self) -> Result<()> {
        let masters = self.shape.masters();
        let spare = self.spare();

        self.machines.up(match self.shape {
            Shape::One => "--masters 1 --nodes 3",
            Shape::Three => "--masters 3 --nodes 3",
            Shape::Both => "--masters 3 --nodes 1 --both-roles",
        })?;
        self.machines.add_disk(spare)?;
        self.machines.kubectl(&format!("delete node {spare}"))?.ok().context("delete the spare node")?;

        let hosts: BTreeSet<_> = masters.iter().chain(self.shape.nodes()).copied().collect();
        for host in &hosts {
            self.machines.add_disk(&name(host))?;
            if self.has_apps() && !masters.contains(host) {
                self.machines.limit_disk(&name(host))?;
            }
        }
        hosts.iter().try_for_each(|host| self.machines.power_on(&name(host)))
    }

    fn has_apps(&self) -> bool {
        !self.manifests.is_empty()
    }

    /// The last node that `raftsman up` creates. It is off, except while it lends its address to a clone.
    fn spare(&self) -> &'static str {
        if self.shape == Shape::Both { "n1" } else { "n3" }
    }

    fn wait_until_seen(&mut self, description: &str, condition: impl Fn(&Observation) -> bool) -> Result<()> {
        let Self { observer, machines, .. } = self;
        let machines = &*machines;

        machines.wait(description, SETUP_TIMEOUT, || {
            machines.restart_exited()?;
            Ok(condition(&observer.observe(machines)?))
        })
    }

    fn record(&mut self, line: &str) {
        let time = Zoned::now().strftime("%T").to_string();
        self.transcript.push_str(&format!("{time} {line}\n"));
    }

    fn save_logs(&self, parent: &Path) -> Result<PathBuf> {
        let cluster = self.machines.cluster();
        let directory = parent.join(format!("{}-{}", cluster.name, Zoned::now().strftime("%H%M%S")));

        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        files::write(&directory.join("steps"), &self.transcript)?;
        keep_logs(cluster, &directory)?;

        Ok(directory)
    }
}

impl Hosts for RealHosts {
    fn execute(&mut self, step: Step) -> Result<()> {
        interrupt::check()?;
        println!("  {step:?}");
        self.record(&format!("{step:?}"));

        self.perform(step).with_context(|| format!("{step:?}"))
    }

    fn observe(&mut self) -> Result<Observation> {
        self.machines.check_clocks()?;
        self.machines.restart_exited()?;
        let seen = self.observer.observe(&self.machines).context("observe the cluster")?;

        self.record(&format!("{seen:?}"));
        Ok(seen)
    }

    fn now(&mut self) -> Result<u64> {
        ticks::now()
    }

    fn status(&mut self) -> Result<Vec<String>> {
        let lines = observer::status(&self.machines, self.spare())?;

        self.record(&format!("{lines:?}"));
        Ok(lines)
    }
}

impl Drop for RealHosts {
    fn drop(&mut self) {
        let Some(parent) = env::var_os("OPERATOR_LOGS").filter(|parent| !parent.is_empty()) else { return };

        match self.save_logs(Path::new(&parent)) {
            Ok(directory) => eprintln!("  logs: {}", directory.display()),
            Err(error) => eprintln!("  failed to save the logs: {error:#}"),
        }
    }
}
