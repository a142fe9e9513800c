//! Network partitions between hosts: two-way, one-way or flapping.

use super::Fault;
use crate::lab::{HostResource, Lab, NetworkRules};
use crate::record::FaultImpact;
use anyhow::Result;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

type Pair = (String, String);

/// The directed host pairs to cut: every host in `from` with every other host in `to`.
fn pairs(from: &[String], to: &[String], one_way: bool) -> Vec<Pair> {
    let mut all: Vec<Pair> = Vec::new();
    for a in from {
        for b in to.iter().filter(|b| *b != a) {
            all.push((a.clone(), b.clone()));
            if !one_way {
                all.push((b.clone(), a.clone()));
            }
        }
    }

    all.sort();
    all.dedup();
    all
}

/// The impact of a partition. The isolated side is the one with fewer masters, since it has no majority; on a tie, the
/// smaller side.
fn partition_impact(from: &[String], to: &[String]) -> FaultImpact {
    let masters = |side: &[String]| side.iter().filter(|host| host.starts_with('m')).count();

    // A host listed on both sides is cut off from the rest of the larger side.
    let without = |side: &[String], other: &[String]| {
        let rest: Vec<String> = side.iter().filter(|host| !other.contains(host)).cloned().collect();
        if rest.is_empty() { side.to_vec() } else { rest }
    };
    let only_from = without(from, to);
    let only_to = without(to, from);
    let from = &only_from;
    let to = &only_to;

    let weight = |side: &[String]| (masters(side), side.len());
    let minority = if !to.is_empty() && weight(to) < weight(from) { to } else { from };
    let hosts: Vec<&str> = minority.iter().map(String::as_str).collect();

    // Cutting nodes off from the masters disturbs no master.
    let impact = FaultImpact::from_hosts(&hosts);
    FaultImpact { api: impact.api || (masters(from) > 0 && masters(to) > 0), ..impact }
}

/// Drops packets between two groups of hosts.
pub struct Partition {
    name: String,
    from: Vec<String>,
    to: Vec<String>,
    one_way: bool,
}

impl Partition {
    pub(super) fn new(number: usize, from: Vec<String>, to: Vec<String>, one_way: bool) -> Self {
        let to = to.into_iter().filter(|host| from.len() > 1 || Some(host) != from.first()).collect();
        Self { name: format!("cut{number}"), from, to, one_way }
    }
}

impl Fault for Partition {
    fn describe(&self) -> String {
        let arrow = if self.one_way { "→" } else { "↔" };
        format!("cut {} {arrow} {}", self.from.join(","), self.to.join(","))
    }

    fn impact(&self) -> FaultImpact {
        partition_impact(&self.from, &self.to)
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        let hosts: Vec<String> = self.impact().hosts.into_iter().collect();
        HostResource::on_hosts(&hosts, &[HostResource::Paths])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.rules.cut(&self.name, &pairs(&self.from, &self.to, self.one_way))
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        lab.rules.heal(&self.name)
    }
}

/// A partition that is switched on and off periodically.
pub struct Flap {
    cut: Partition,
    period: Duration,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Flap {
    pub(super) fn new(number: usize, from: Vec<String>, to: Vec<String>, period: Duration) -> Self {
        let cut = Partition::new(number, from, to, false);
        Self { cut, period, stop: Arc::default(), thread: None }
    }
}

fn flap(rules: &NetworkRules, name: &str, pairs: &[Pair], period: Duration, stop: &AtomicBool) {
    let mut cut = true;
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(period);
        cut = !cut;
        // Errors are ignored: healing sets the final state.
        let _ = rules.toggle(name, pairs, cut);
    }
}

impl Fault for Flap {
    fn describe(&self) -> String {
        format!("{}, flapping every {} ms", self.cut.describe(), self.period.as_millis())
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact { slow: true, ..self.cut.impact() }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        self.cut.resources()
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        self.cut.inject(lab)?;
        let rules = lab.rules.clone();
        let name = self.cut.name.clone();
        let stop = self.stop.clone();
        let period = self.period;
        let one_way = false;
        let pairs = pairs(&self.cut.from, &self.cut.to, one_way);
        self.thread = Some(std::thread::spawn(move || flap(&rules, &name, &pairs, period, &stop)));
        Ok(())
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread exits once `stop` is set.
            let _ = thread.join();
        }
        self.cut.heal(lab)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_one_or_both_directions_but_never_a_host_from_itself() {
        let hosts = |names: &str| names.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let cut = |one_way| pairs(&hosts("m1"), &hosts("m1 m2 n1"), one_way);
        let joined = |pairs: Vec<Pair>| pairs.iter().map(|(a, b)| format!("{a}{b}")).collect::<Vec<_>>().join(" ");
        assert_eq!(joined(cut(true)), "m1m2 m1n1");
        assert_eq!(joined(cut(false)), "m1m2 m1n1 m2m1 n1m1");
        let split = Partition::new(1, hosts("m1"), hosts("m1 m2 n1"), false);
        assert_eq!(split.describe(), "cut m1 ↔ m2,n1");
        assert_eq!(
            split.impact(),
            FaultImpact { hosts: ["m1".to_owned()].into(), api: true, ..FaultImpact::default() }
        );
    }

    #[test]
    fn side_without_master_majority_is_isolated_regardless_of_size() {
        let hosts = |names: &str| names.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let isolated = |from: &str, to: &str| {
            let impact = Partition::new(1, hosts(from), hosts(to), false).impact();
            impact.hosts.into_iter().collect::<Vec<_>>().join(" ")
        };

        assert_eq!(isolated("m1 n1 n2 n3", "m2 m3"), "m1 n1 n2 n3");
        assert_eq!(isolated("m2 m3", "m1 n1 n2 n3"), "m1 n1 n2 n3");
        assert_eq!(isolated("n2", "m1 m2 m3"), "n2");

        let api = |from: &str, to: &str| Partition::new(1, hosts(from), hosts(to), true).impact().api;
        assert!(!api("m1 m2 m3", "n2") && api("m1", "m1 m2 m3 n1 n2 n3") && api("m1 m2 m3 n1 n2 n3", "m2"));
        assert_eq!(isolated("m1 m2 m3 n1 n2 n3", "m2"), "m2");

        let one_way = Partition::new(1, hosts("m1 m2 m3 n1 n2 n3"), hosts("m2"), true).impact();
        assert_eq!(one_way.hosts.into_iter().collect::<Vec<_>>(), ["m2"]);
    }
}
