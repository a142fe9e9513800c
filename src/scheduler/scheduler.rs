//! One decision: which node runs a pod, or what has to happen first.

use crate::config::{Candidates, Part, Profile};
use crate::news::{AllNews, News};
use crate::opinions::{Answer, Ask, Outside};
use crate::panel::Panel;
use crate::preemption::{self, Preemption};
use crate::reasons::Reasons;
use crate::row::Standing;
use crate::rules::{self, Refusal, Rule, RuleSet};
use crate::{Demand, Index, NodeInfo};
use raftsman_controllers::objects;
use std::sync::Arc;

/// Nodes that are looked for at least before the best is chosen.
const ENOUGH: usize = 100;

/// What becomes of a pod.
#[derive(Debug, Clone)]
pub enum Decision {
    /// It goes to this node.
    Bind(Arc<str>),
    /// Extenders must be asked first.
    Ask(Ask),
    /// It fits nowhere.
    Unschedulable {
        /// For people: how many nodes refuse it for what.
        message: String,
        /// The rules that refuse it.
        by: RuleSet,
        /// Whether others make room for it.
        preemption: Preemption,
    },
}

/// A rule, and how it takes part.
pub struct Seat {
    /// The rule.
    pub rule: Box<dyn Rule>,
    /// What it does.
    pub part: Part,
}

/// The rules of one profile.
pub struct Scheduler {
    seats: Vec<Seat>,
    percentage: Option<usize>,
    preempts: bool,
    candidates: Candidates,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self::of(&Profile::default())
    }
}

/// How many fitting nodes are enough among so many: half of a few hundred, fewer of more, as upstream has it.
fn enough(total: usize, percentage: Option<usize>) -> usize {
    let percent = percentage.unwrap_or_else(|| 50_usize.saturating_sub(total / 125).max(5));
    (total.saturating_mul(percent) / 100).max(ENOUGH)
}

/// Where a pod begins to look among so many nodes: each begins elsewhere, so that all nodes get their share.
fn start(pod: &Demand, total: usize) -> usize {
    let hash = objects::hash(&[&pod.meta.uid]);
    // Uids may differ by little: every bit of them is to count.
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    usize::try_from(mixed % total.max(1) as u64).unwrap_or(0)
}

/// What extenders say of a node that the rules take.
fn objection(said: Option<&Answer>, node: &NodeInfo) -> Option<Refusal> {
    let Some(Answer::Nodes(said)) = said else { return None };
    let (why, passes) = said.refused.get(&node.name)?;
    Some(if *passes { Refusal::passing(why.clone()) } else { Refusal::lasting(why.clone()) })
}

impl Scheduler {
    /// As a profile has it.
    pub fn of(profile: &Profile) -> Self {
        let seat = |(at, rule): (usize, Box<dyn Rule>)| {
            let usual = Part { filters: true, weight: rule.weight() };
            Seat { part: profile.parts.get(at).copied().unwrap_or(usual), rule }
        };
        let (percentage, preempts, candidates) = (profile.percentage, profile.preempts, profile.arguments.candidates);
        Self {
            seats: rules::all(&profile.arguments).into_iter().enumerate().map(seat).collect(),
            percentage,
            preempts,
            candidates,
        }
    }

    /// With one more rule, for tests.
    #[cfg(test)]
    pub(crate) fn with(rule: Box<dyn Rule>) -> Self {
        let mut all = Self::default();
        all.seats.push(Seat { part: Part { filters: true, weight: 1 }, rule });
        all
    }

    /// The rules, and how each takes part.
    pub(crate) fn seats(&self) -> &[Seat] {
        &self.seats
    }

    /// Whether any of the news may help a pod that these rules refused.
    pub fn helps(&self, news: &AllNews, refused: RuleSet, pod: &Demand, index: &Index) -> bool {
        let rules = || self.seats.iter().enumerate().filter(|(rule, _)| refused.has(*rule));
        let helps =
            |news: &News| matches!(news, News::Anything) || rules().any(|(_, seat)| seat.rule.helps(pod, news, index));
        news.iter().any(helps)
    }

    /// One rule, as what may help a pod.
    pub fn rule(&self, name: &str) -> RuleSet {
        let known = self.seats.iter().position(|seat| seat.rule.name() == name);
        known.map_or(RuleSet::ALL, |rule| RuleSet::default().with(rule))
    }

    /// Whether a rule refuses nodes in this profile.
    pub fn filters(&self, name: &str) -> bool {
        self.seats.iter().any(|seat| seat.rule.name() == name && seat.part.filters)
    }

    /// Chooses a node. The same pod on the same index gets the same answer.
    pub fn schedule(&self, index: &Index, pod: &Demand, outside: Outside<'_>) -> Decision {
        self.search(index, pod, outside).0
    }

    /// The same; gives the nodes that were found fit, too, if pods like this one may go by them.
    pub(crate) fn search(&self, index: &Index, pod: &Demand, outside: Outside<'_>) -> (Decision, Vec<Standing>) {
        let nowhere = |message, by, preemption| (Decision::Unschedulable { message, by, preemption }, Vec::new());
        let total = index.nodes.len();
        if total == 0 {
            let message = "no nodes available to schedule pods".to_owned();
            return nowhere(message, RuleSet::ALL, Preemption::NotNow(String::new()));
        }
        let mut panel = match Panel::new(&self.seats, pod, index) {
            Ok(panel) => panel,
            Err((by, why)) => {
                let mut reasons = Reasons::default();
                reasons.add(preemption::NO_HELP, total);
                let hopeless = reasons.sentence(total);
                let message = format!("0/{total} nodes are available: {why}. preemption: {hopeless}");
                return nowhere(message, by, Preemption::Hopeless(hopeless));
            }
        };
        // The node that others have left for it.
        if let Some(node) = index.nomination(&pod.key).and_then(|name| index.nodes.find(name))
            && panel.refuse(node, node).is_none()
            && objection(outside.said, node).is_none()
        {
            return self.chosen(&panel, &[node], outside);
        }
        let only = panel.only();
        let start = start(pod, total);
        let nodes = || {
            let named = only.iter().flat_map(|(_, nodes)| nodes.iter().copied());
            named.chain(only.is_none().then(|| index.nodes.iter_from(start)).into_iter().flatten())
        };
        let fits = nodes().filter(|node| panel.fits(node) && objection(outside.said, node).is_none());
        let fits: Vec<&NodeInfo> = fits.take(enough(total, self.percentage)).collect();
        if !fits.is_empty() {
            return self.chosen(&panel, &fits, outside);
        }
        let (mut reasons, mut by, mut hopeful) = (Reasons::default(), RuleSet::default(), Vec::new());
        for node in nodes() {
            let refused = panel.refuse(node, node).map(|(rule, refusal)| (RuleSet::default().with(rule), refusal));
            // An extender may have its mind changed by anything.
            let refused = refused.or_else(|| Some((RuleSet::ALL, objection(outside.said, node)?)));
            if let Some((rules, refusal)) = refused {
                by = by.and(rules);
                if refusal.passes {
                    hopeful.push(node);
                }
                reasons.refuse(refusal);
            }
        }
        if let Some((rule, only)) = &only {
            by = by.with(*rule);
            let name = self.seats.get(*rule).map_or("", |seat| seat.rule.name());
            reasons.add(format!("node(s) didn't satisfy plugin(s) [{name}]"), total.saturating_sub(only.len()));
        }
        let mut message = reasons.sentence(total);
        if !self.preempts {
            return nowhere(message, by, Preemption::Hopeless(String::new()));
        }
        let preemption = match preemption::choose(&mut panel, &hopeful, self.candidates.of(total), outside) {
            Ok(preemption) => preemption,
            Err(clearings) => return (Decision::Ask(Ask::Victims(clearings)), Vec::new()),
        };
        if let Preemption::Hopeless(why) | Preemption::NotNow(why) = &preemption {
            message = format!("{message} preemption: {why}");
        }
        nowhere(message, by, preemption)
    }

    /// The best of the nodes that fit, unless extenders have yet to say which of them will do.
    fn chosen<'a>(&self, panel: &Panel<'a>, fits: &[&'a NodeInfo], outside: Outside<'_>) -> (Decision, Vec<Standing>) {
        let found = match outside.said {
            _ if !outside.nodes => panel.rank(fits, |_| 0),
            Some(Answer::Nodes(said)) => {
                let known: Vec<&NodeInfo> = fits.iter().copied().filter(|node| said.knows(&node.name)).collect();
                panel.rank(&known, |node| said.points.get(&node.name).copied().unwrap_or(0))
            }
            _ => Vec::new(),
        };
        let best = found.iter().max().and_then(|best| panel.index.nodes.get(best.node));
        let decision = match best {
            Some(node) => Decision::Bind(node.name.clone()),
            None => Decision::Ask(Ask::Nodes(fits.iter().map(|node| node.name.clone()).collect())),
        };
        (decision, if panel.is_local() { found } else { Vec::new() })
    }
}

#[cfg(test)]
#[path = "scheduler_tests.rs"]
mod tests;
