//! The upgrade test. Under load, a cluster is upgraded host by host with its level held, rolled back, and upgraded
//! again by one command. In each mixed state it must work, and no container may have restarted.

use super::application::{Application, Container, WIDGETS};
use super::load::{Load, with_api_clients};
use super::objects::items;
use super::release::Release;
use super::service_manager::Service;
use super::{FEATURE_LEVEL, TIMEOUT, hosts};
use crate::api_read;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::counter_pod::CounterPod;
use anyhow::{Context, Result, anyhow, ensure};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Longer than a node without masters and witnesses may run its fenced pods.
const OUTAGE: Duration = Duration::from_secs(40);

/// The hosts beside the three masters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// The quickest to test.
    OneNode,
    /// Three nodes, which are each other's witnesses.
    SeparateRoles,
    /// None: the masters are nodes.
    BothRoles,
}

impl Layout {
    fn up_flags(self) -> &'static str {
        match self {
            Self::OneNode => "--nodes 1",
            Self::SeparateRoles => "--nodes 3",
            Self::BothRoles => "--nodes 0 --both-roles",
        }
    }

    fn nodes(self) -> &'static [&'static str] {
        match self {
            Self::OneNode => &["n1"],
            Self::SeparateRoles => &["n1", "n2", "n3"],
            Self::BothRoles => &["m1", "m2", "m3"],
        }
    }

    /// The hosts that are only nodes.
    fn workers(self) -> &'static [&'static str] {
        if self == Self::BothRoles { &[] } else { self.nodes() }
    }
}

/// Upgrades a new cluster from `old` to the binary under test.
pub fn upgrade(c: &Cluster, old: &Release, layout: Layout, measurements: &mut Measurements) -> Result<()> {
    let mut test = UpgradeTest::start(c, old, layout)?;
    test.upgrade_with_level_held()?;

    if layout == Layout::BothRoles {
        test.upgrade_by_up(measurements)?;
    } else {
        test.upgrade_by_service_manager(measurements)?;
    }
    if layout == Layout::SeparateRoles {
        test.stop_all_masters()?;
    }

    test.finish()
}

struct UpgradeTest<'a> {
    c: &'a Cluster,
    layout: Layout,
    old: &'a Release,
    old_level: u64,
    new: Release,
    application: Application,
    counter: CounterPod,
    load: Load,
    /// The containers that must keep running, by their pod's name.
    containers: BTreeMap<String, Container>,
    /// The masters, once a service manager runs them.
    services: Vec<Service>,
}

impl<'a> UpgradeTest<'a> {
    fn start(c: &'a Cluster, old: &'a Release, layout: Layout) -> Result<Self> {
        old.create_cluster(layout.up_flags())?;
        c.wait("the cluster has a level", TIMEOUT, || Ok(hosts::level(c)? > 0))?;
        let old_level = hosts::level(c)?;

        let nodes = layout.nodes();
        let application = Application::create(c, nodes, old_level)?;
        let counter = CounterPod::start(c, "counter", nodes[0])?;
        let load = Load::start(c, &application)?;

        let containers = Container::of_pods(c, [application.pod_names("web"), application.pod_names("db")].concat())?;
        Ok(Self {
            c,
            layout,
            old,
            old_level,
            new: Release::under_test(c)?,
            application,
            counter,
            load,
            containers,
            services: Vec::new(),
        })
    }

    /// Visits each mixed state, and ends with pods that the new binary has started.
    fn upgrade_with_level_held(&mut self) -> Result<()> {
        let c = self.c;
        let (first_worker, other_workers) = self.layout.workers().split_at(self.layout.workers().len().min(1));

        for worker in first_worker {
            hosts::restart(c, worker, &self.new)?;
            self.check("old masters, a new node")?;
        }

        hosts::lead_with(c, "m2", self.old)?;
        hosts::restart(c, "m1", &self.new.held_at(self.old_level))?;
        self.check("a new follower")?;

        hosts::lead_with(c, "m1", &self.new)?;
        self.check("a new leader")?;

        hosts::restart(c, "m2", &self.new)?;
        hosts::restart(c, "m3", &self.new)?;
        if !other_workers.is_empty() {
            // A leader that is not held itself must still write only what the old release reads.
            hosts::lead_with(c, "m2", &self.new)?;
            self.check("new masters, old nodes")?;
        }

        for worker in other_workers {
            hosts::restart(c, worker, &self.new)?;
        }
        self.application.add_pods("late")?;
        self.containers.extend(Container::of_pods(c, self.application.pod_names("late"))?);
        self.check("all hosts new, the level held")?;

        self.ensure_level_is_held()
    }

    fn ensure_level_is_held(&self) -> Result<()> {
        let level = hosts::level(self.c)?;
        ensure!(level == self.old_level, "the level rose to {level}, although m1 holds it at {}", self.old_level);

        let status = self.status()?;
        let notice = format!("m1: the cluster stays at level {level}");
        ensure!(
            level == FEATURE_LEVEL || status.contains(&notice),
            "status does not say what holds the level: {status}"
        );
        Ok(())
    }

    /// The old release must also handle the pods that the new one has started.
    fn check_rollback(&mut self) -> Result<()> {
        self.check("rolled back")?;
        self.kill_container("late-0").context("a pod of the new release, after the rollback")
    }

    /// Rolls back, and runs `raftsman up --upgrade`.
    fn upgrade_by_up(&mut self, measurements: &mut Measurements) -> Result<()> {
        let c = self.c;
        for master in c.masters() {
            hosts::restart(c, master, self.old)?;
        }
        self.check_rollback()?;

        let start = Instant::now();
        self.observe_level(|| self.new.up("--upgrade")?.ok())?;
        measurements.add("raftsman up --upgrade, three hosts with both roles", start.elapsed());

        self.wait_for_new_masters()?;
        self.check("all hosts new")
    }

    /// Rolls back, and runs `raftsman upgrade`, which needs a service manager. Then the nodes follow.
    fn upgrade_by_service_manager(&mut self, measurements: &mut Measurements) -> Result<()> {
        let c = self.c;
        for worker in self.layout.workers() {
            hosts::restart(c, worker, self.old)?;
        }

        let mut services = Vec::new();
        for master in c.masters() {
            self.new.host("stop", master)?;
            services.push(Service::start(c, master, self.old)?);
            hosts::wait_until_running(c, master, self.old)?;
        }
        self.check_rollback()?;

        for service in &services {
            service.install(&self.new)?;
        }
        self.upgrade_masters(measurements)?;
        self.wait_for_new_masters()?;
        self.check("new masters at the new level, old nodes")?;

        for worker in self.layout.workers() {
            hosts::restart(c, worker, &self.new)?;
        }
        self.check("all hosts new")?;

        services[0].stop()?;
        self.ensure_old_binary_is_refused("m1")?;
        services[0] = Service::start(c, "m1", &self.new)?;
        c.wait_for_masters(&["m1"])?;

        self.services = services;
        Ok(())
    }

    fn upgrade_masters(&self, measurements: &mut Measurements) -> Result<()> {
        let c = self.c;
        let leader = c.leader()?;
        let log = c.dir().join(&leader).join("log");
        let handovers = || anyhow::Ok(std::fs::read_to_string(&log)?.matches("handing over the leadership").count());
        let earlier_handovers = handovers()?;

        let output = with_api_clients(c, || {
            let start = Instant::now();
            let output = self.observe_level(|| self.new.succeed("upgrade"))?;
            measurements.add("all masters upgraded, one after the other", start.elapsed());
            Ok(output)
        })?;

        let order: Vec<&str> = output.lines().filter(|line| line.contains(" restarted (")).collect();
        ensure!(order.len() == 3, "not every master was restarted exactly once: {output}");
        ensure!(order[2].contains(&leader), "the leader {leader} was not upgraded last: {output}");
        ensure!(handovers()? > earlier_handovers, "{leader} did not transfer leadership before restarting");
        Ok(())
    }

    /// Runs `upgrade`, during which the level must not rise before the last old master has stopped.
    fn observe_level(&self, upgrade: impl FnOnce() -> Result<String> + Send) -> Result<String> {
        let mut early = None;
        let output = std::thread::scope(|scope| {
            let command = scope.spawn(upgrade);
            while !command.is_finished() {
                // The level is read first, so an old master in the list has run at that level. A read fails if its
                // master restarts.
                if let (Ok(level), Ok(members)) = (hosts::level(self.c), hosts::members(self.c))
                    && level > self.old_level
                    && members.iter().any(|member| self.old.is_run_by(member))
                {
                    early = Some(Value::from(members));
                }
                std::thread::sleep(Duration::from_millis(100));
            }
            command.join().map_err(|_| anyhow!("the upgrade's thread panicked"))?
        })?;

        ensure!(early.is_none(), "the level rose while an old binary was running: {early:?}");
        Ok(output)
    }

    fn wait_for_new_masters(&self) -> Result<()> {
        hosts::wait_for_level(self.c, FEATURE_LEVEL)?;
        for master in self.c.masters() {
            hosts::wait_until_running(self.c, master, &self.new)?;
        }

        self.c.wait("status shows the new version and level", TIMEOUT, || {
            let status = self.status()?;
            ensure!(status.matches(&format!("v{}", self.new.version)).count() >= 3, "{status}");
            ensure!(status.contains(&format!("cluster level {FEATURE_LEVEL}")), "{status}");
            Ok(true)
        })?;
        Ok(())
    }

    /// The output of `status` as for a remote cluster, whose processes are not visible.
    fn status(&self) -> Result<String> {
        let kubeconfig = self.c.dir().join("admin.kubeconfig");
        Ok(self.new.run(&format!("status --kubeconfig {}", kubeconfig.display()))?.stdout)
    }

    /// A stopped master does not start with a binary below the cluster level, and says why.
    fn ensure_old_binary_is_refused(&self, master: &str) -> Result<()> {
        // If the new release has not raised the level, only the cap puts the old binary below it.
        let old = self.old.held_at(self.old_level.min(FEATURE_LEVEL - 1));

        let expected = format!("the cluster's level, {FEATURE_LEVEL}");
        old.serve_until_exit(master)?.expect_failure(&expected).context("the old binary at the new level").map(drop)
    }

    /// The old release's pods must outlast the masters, which needs the new agent to extend their deadlines.
    fn stop_all_masters(&mut self) -> Result<()> {
        let c = self.c;
        c.wait("the nodes use their witnesses", TIMEOUT, || {
            let uses_witnesses = |node: &Value| {
                let annotations = &node["metadata"]["annotations"];
                annotations["raftsman.io/fencing-witnesses"].as_str().is_some_and(|names| !names.is_empty())
                    && annotations["raftsman.io/fencing-witnesses-in-use"] != "0"
            };
            Ok(items(c, "/api/v1/nodes")?.iter().all(uses_witnesses))
        })?;

        self.services.iter_mut().try_for_each(Service::stop)?;
        std::thread::sleep(OUTAGE);
        c.masters().into_iter().try_for_each(|master| self.new.host("start", master))?;

        c.wait_for_masters(&c.masters())?;
        c.wait("the virtual IP responds", TIMEOUT, || hosts::level(c).map(|_| true))?;
        self.check("after an outage of all masters")
    }

    /// Ends the load, and takes the old release's pods and volumes through the rest of their lives.
    fn finish(mut self) -> Result<()> {
        self.kill_container("db-0").context("a pod from before the upgrade")?;
        self.application.ensure_new_pods_work()?;
        self.counter.ensure_uninterrupted(self.c)?;
        self.load.finish(self.c)?;

        self.application.replace_pods("db")?;
        self.application.ensure_data_kept("m1")?;
        self.application.delete_last_claim()
    }

    fn kill_container(&mut self, pod: &str) -> Result<()> {
        self.application.kill_container(pod)?;
        self.containers.extend(Container::of_pods(self.c, [pod.to_owned()])?);
        Ok(())
    }

    fn check(&self, state: &str) -> Result<()> {
        self.ensure_works(state).with_context(|| format!("in the state \"{state}\""))
    }

    fn ensure_works(&self, state: &str) -> Result<()> {
        let c = self.c;
        for master in c.masters() {
            let patch = json!({"metadata": {"annotations": {master: state}}});
            api_read::send(
                c,
                Some(c.context(master)),
                Method::PATCH,
                &format!("{WIDGETS}/one"),
                Some(&patch),
                TIMEOUT,
            )?;
            self.application.ensure_data_kept(master)?;
        }

        // This is the slowest check, and with one binary it would be the same in each state.
        if self.old.binary() != self.new.binary() {
            self.application.ensure_new_pods_work()?;
        }
        self.application.ensure_objects_kept()?;
        self.load.ensure_service_answered(c)?;

        for (pod, after) in Container::of_pods(c, self.containers.keys().cloned())? {
            let before = &self.containers[&pod];
            ensure!(after == *before, "the container of {pod} has changed from {before:?} to {after:?}");
        }
        Ok(())
    }
}
