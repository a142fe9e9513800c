//! Long sequences for real hosts, where an hour allows too few short ones to combine most actions.
//!
//! Damage excuses later failures and rules out many actions. A tour therefore orders actions by the damage that they
//! leave, so that it combines each harmless action with every later one. Three consecutive seeds cover all shapes.

use crate::app::App;
use crate::hosts::{Host, Shape};
use crate::sequence::{Action, Sequence, Verb, pick};
use raftsman_store::sim::SimRng;

const SHAPES: [Shape; 3] = [Shape::Both, Shape::One, Shape::Three];

/// All of them, in random order. [`Verb::Outage`] is left out, because it takes as long as the others together.
const HARMLESS: [Verb; 12] = [
    Verb::Off,
    Verb::PowerCut,
    Verb::Cut,
    Verb::Partition,
    Verb::BreakStores,
    Verb::SwapDisk,
    Verb::LateDisk,
    Verb::Clone,
    Verb::Rename,
    Verb::Grow,
    Verb::RecreatePods,
    Verb::OutOfService,
];

/// All of them, in the only order in which each is possible.
const MASTER_CHANGES: [Verb; 3] = [Verb::Shrink, Verb::Recover, Verb::Restore];

/// One of them ends the tour.
const LASTING: [Verb; 8] = [
    Verb::Reinstall,
    Verb::Wipe,
    Verb::EmptyStore,
    Verb::DeleteVolume,
    Verb::EmptyVolume,
    Verb::RollBack,
    Verb::ClockAhead,
    Verb::ClockBehind,
];

/// [`Verb::Absence`] is left out for its length too.
const HARMLESS_TO_APPS: [Verb; 7] =
    [Verb::Off, Verb::Cut, Verb::Partition, Verb::PauseAgent, Verb::Fill, Verb::TearPolicies, Verb::TearCache];

const TEARS: [Verb; 4] = [Verb::TearPolicies, Verb::TearRecords, Verb::TearCache, Verb::LosePolicies];

pub fn generate(seed: u64) -> Sequence {
    let mut rng = SimRng::new(seed);
    let shape = SHAPES[(seed % SHAPES.len() as u64) as usize];

    let mut verbs = HARMLESS.to_vec();
    verbs.sort_by_cached_key(|_| rng.next_u64());
    verbs.extend(MASTER_CHANGES);
    verbs.push(pick(&mut rng, &LASTING));

    let mut actions = Vec::new();
    for verb in verbs {
        let host = pick(&mut rng, &targets(shape, verb));
        actions.push(Action { verb, host });

        if matches!(verb, Verb::Off | Verb::OutOfService) {
            actions.push(Action { verb: Verb::On, host });
        }
    }

    Sequence { shape, apps: Vec::new(), actions }
}

/// Takes six apps through all of [`HARMLESS_TO_APPS`], and then through a restore that leaves orphans.
pub fn generate_with_apps(seed: u64) -> Sequence {
    let mut rng = SimRng::new(seed);
    let shape = SHAPES[(seed % SHAPES.len() as u64) as usize];
    let apps = (0..6).map(|_| App::generate(&mut rng)).collect();
    let home = shape.nodes()[0];

    let mut verbs = HARMLESS_TO_APPS.to_vec();
    verbs.sort_by_cached_key(|_| rng.next_u64());

    let mut actions = Vec::new();
    for verb in verbs {
        actions.push(Action { verb, host: home });
        match verb {
            Verb::Off => actions.push(Action { verb: Verb::On, host: home }),
            Verb::Fill => actions.extend([Verb::StopAgent, Verb::Free].map(|verb| Action { verb, host: home })),
            _ => {}
        }
    }

    let host = pick(&mut rng, shape.nodes());
    actions.extend([Verb::Move, Verb::Restore, pick(&mut rng, &TEARS)].map(|verb| Action { verb, host }));

    Sequence { shape, apps, actions }
}

/// The hosts on which the action is possible.
fn targets(shape: Shape, verb: Verb) -> Vec<Host> {
    match verb {
        Verb::DeleteVolume | Verb::EmptyVolume => vec![shape.nodes()[0]],
        Verb::Partition | Verb::OutOfService => shape.nodes().to_vec(),
        Verb::EmptyStore | Verb::Recover => shape.masters().to_vec(),
        _ => [shape.masters(), shape.nodes()].concat(),
    }
}
