//! Prepares an application for trials: applies it, finds its targets, and waits until it works.

use super::application::{self, Application};
use super::coverage::Coverage;
use super::dependencies::{self, Dependency};
use super::injector::{FaultInjector, NO_CANDIDATE};
use super::interrupt::Interrupt;
use super::inventory::{Inventory, OwnedPod};
use super::kinds::FaultKind;
use super::probe::Probe;
use super::progress;
use super::scenario::{Scenario, Targets};
use super::shell::Shell;
use super::step::Step;
use super::testbed::Testbed;
use super::writes::Writer;
use anyhow::{Context, ensure};
use raftsman_client::outln;
use raftsman_util::error::error_chain;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a newly applied application may take to respond.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for pods. It is not an error if some never become ready, as a standby may not.
const POD_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How many consecutive polls must find the pods ready, or the application working.
const STABLE_POLLS: usize = 4;
/// With few requests, all could miss a replica that is still down, and its outage would count against the next trial.
const REQUESTS_PER_POLL: usize = 3;
const NOTICE_INTERVAL: Duration = Duration::from_secs(15);

pub struct Session {
    pub scenario: Scenario,
    pub injector: FaultInjector,
    pub probes: Vec<Arc<Probe>>,
    pub writer: Option<Arc<Writer>>,
    pub interrupt: Interrupt,
    /// The target pods before the first fault.
    pub targets: Vec<OwnedPod>,
    /// What the targets called before the first fault, or why that is unknown.
    pub dependencies: Result<BTreeSet<Dependency>, String>,
    /// How many targets were ready before the first fault.
    ready_pods: Option<usize>,
}

async fn open_injector(testbed: Testbed, scenario: &Scenario, objects: &[Value]) -> anyhow::Result<FaultInjector> {
    let of_manifests = objects.iter().find_map(|object| object["metadata"]["namespace"].as_str());
    let namespace = scenario.targets.namespaces.first().map(String::as_str).or(of_manifests);
    let inventory = Inventory::open(&testbed.api, namespace.unwrap_or(testbed.api.namespace()).to_owned()).await?;

    let objects = (!scenario.manifests.is_empty()).then_some(objects);
    let application = Application::resolve(&scenario.targets, objects, &inventory).await?;

    Ok(FaultInjector {
        testbed,
        inventory: Arc::new(inventory),
        application,
        has_targets: scenario.has_targets(),
        ignore_budgets: scenario.ignore_budgets,
    })
}

/// Prints what each step could hit, without changing the cluster.
pub async fn dry_run(testbed: Testbed, scenario: &Scenario, steps: &[Step]) -> anyhow::Result<()> {
    let objects = application::read_existing(&testbed.api, &scenario.manifests).await?;
    let status = testbed.api.read("/raftsman/v1/status").await.unwrap_or_default();
    let leader = status["leader"].as_u64().and_then(|id| testbed.master_names.get(&id)).cloned();
    let injector = open_injector(testbed, scenario, &objects).await?;

    for step in steps {
        let mut lines = BTreeSet::new();
        match injector.candidates(step, leader.clone()).await {
            Ok(candidates) => lines.extend(candidates.iter().map(|candidate| match &candidate.objection {
                Some(objection) => format!("skipped: {objection}"),
                None => candidate.describe(step),
            })),
            Err(error) => lines.extend([format!("unknown: {}", error_chain(error.as_ref()))]),
        }
        if lines.is_empty() {
            lines.insert(NO_CANDIDATE.to_owned());
        }

        outln!("{}:", step.fault.flag_name());
        for line in lines {
            outln!("  {line}");
        }
    }

    outln!("dry run: nothing was changed");
    Ok(())
}

impl Session {
    /// `kinds` are the faults that the application must be prepared for.
    pub async fn start(testbed: Testbed, scenario: Scenario, kinds: &[FaultKind]) -> anyhow::Result<Self> {
        let objects = application::apply(&testbed.api, &scenario.manifests, kinds).await?;
        let injector = open_injector(testbed, &scenario, &objects).await?;
        let inventory = &injector.inventory;

        let timeout = scenario.limits.request_timeout();
        let mut probes = Vec::new();
        for spec in &scenario.probes {
            probes.push(Arc::new(Probe::new(spec, timeout, inventory).await?));
        }
        let writer = scenario
            .writes
            .as_ref()
            .map(|spec| Arc::new(Writer::new(spec.clone(), Shell::new(inventory, spec.from.as_ref()), timeout)));

        let interrupt = Interrupt::install().context("install signal handlers")?;
        let mut session = Self {
            scenario,
            injector,
            probes,
            writer,
            interrupt,
            targets: Vec::new(),
            dependencies: Ok(BTreeSet::new()),
            ready_pods: None,
        };
        progress::say("waiting for the application");
        let working = session.settle(STARTUP_TIMEOUT).await;
        working.context("the application does not respond even before any fault is injected")?;

        session.targets = session.injector.target_pods().await?;
        session.check_targets(&objects).await?;

        // The probes have just made the application use its dependencies.
        if session.injector.has_targets {
            let observed = dependencies::observe(&session.injector.inventory, &session.targets).await;
            session.dependencies = observed.map_err(|error| error_chain(error.as_ref()));
        }
        Ok(session)
    }

    /// The coverage before the first fault.
    pub fn coverage(&self) -> Coverage {
        Coverage::new(&self.targets).with_dependencies(self.dependencies.clone())
    }

    async fn check_targets(&mut self, objects: &[Value]) -> anyhow::Result<()> {
        for reference in self.scenario.faults.iter().flat_map(|step| [&step.target, &step.peer]).flatten() {
            self.injector.inventory.read(reference).await.context("faults")?;
        }
        if !self.injector.has_targets {
            return Ok(());
        }

        let pods = &self.targets;
        self.ready_pods = Some(pods.iter().filter(|pod| pod.is_ready()).count());
        if pods.is_empty() {
            ensure!(
                self.scenario.targets == Targets::default(),
                "no pod matches the targets; check -n, -l and --workload"
            );
            progress::say("no pod belongs to the manifests; to name the targets, pass --workload");
            // Manifests without a workload, such as a single Service, have no target to miss.
            self.injector.has_targets = objects.iter().any(|object| object["spec"]["template"].is_object());
        }
        Ok(())
    }

    /// Waits for the targets to become ready, then up to `timeout` for all probes and writes to succeed.
    pub async fn settle(&self, timeout: Duration) -> anyhow::Result<()> {
        let work = async {
            if self.injector.has_targets {
                let _ = wait_until_stable(POD_TIMEOUT, || self.check_pods()).await;
            }
            wait_until_stable(timeout, || self.check_responses()).await
        };
        self.interrupt.or_cancel(work).await.context("the run was interrupted")?
    }

    async fn check_pods(&self) -> anyhow::Result<()> {
        let pods = self.injector.target_pods().await?;
        let expected = self.ready_pods.unwrap_or(pods.len());
        let ready = pods.iter().filter(|pod| pod.is_ready()).count();

        let reason = pods.iter().find_map(OwnedPod::waiting_reason).map(|reason| format!("; {reason}"));
        ensure!(ready >= expected, "{ready} of {expected} pods are ready{}", reason.unwrap_or_default());
        Ok(())
    }

    async fn check_responses(&self) -> anyhow::Result<()> {
        for probe in &self.probes {
            for _ in 0..REQUESTS_PER_POLL {
                probe.check().await.with_context(|| probe.name.clone())?;
            }
        }
        if let Some(writer) = &self.writer {
            writer.write().await?;
        }
        Ok(())
    }
}

async fn wait_until_stable<F>(timeout: Duration, check: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let start = Instant::now();
    let mut last_notice = start;
    let mut successes = 0;

    while successes < STABLE_POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        match check().await {
            Ok(()) => successes += 1,
            Err(error) if start.elapsed() > timeout => return Err(error),
            Err(error) => {
                successes = 0;
                if last_notice.elapsed() >= NOTICE_INTERVAL {
                    progress::say(&format!("still waiting: {}", error_chain(error.as_ref())));
                    last_notice = Instant::now();
                }
            }
        }
    }
    Ok(())
}
