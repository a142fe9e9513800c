//! What a plan reads of the nodes that hold no copy of its volume.

use super::fixture::Fixture;
use crate::volumes::replicated::facts::Facts;
use crate::volumes::replicated::placement::{NodeFacts, Nodes};
use crate::volumes::replicated::planner::plan;
use k8s_openapi::api::core::v1::PersistentVolume;
use proptest::prelude::*;
use raftsman_api::replicated::{HealthState, NodeStorage, Orphan, Record};
use raftsman_reconciler::objects::{self, NODES};
use raftsman_state::View;

/// Fails the test at a pass over all nodes.
struct LookupsOnly<'a>(&'a View);

impl Nodes for LookupsOnly<'_> {
    fn node(&self, name: &str) -> Option<NodeFacts<'_>> {
        self.0.node(name)
    }

    fn all(&self) -> Box<dyn Iterator<Item = (&str, NodeFacts<'_>)> + '_> {
        panic!("the plan reads all nodes");
    }
}

#[test]
fn a_volume_with_all_its_copies_reads_no_list_of_nodes() {
    let mut fixture = Fixture::with_bound_claim();
    let now = fixture.cluster.now();
    let view = fixture.cluster.view();
    let (_, volume) = objects::get::<PersistentVolume>(&view, &Fixture::volume_key()).unwrap();
    let record = Record::of(&volume);

    let nodes = LookupsOnly(&view);
    let facts = Facts { nodes: &nodes, ..Facts::gather(&fixture.controller(), &view, &volume, &record, None, &now) };

    assert_eq!(plan(&record, &facts).health.state, HealthState::Healthy);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn nodes_with_orphans_match_a_scan(steps in prop::collection::vec((0..5_usize, 1..4_usize), 1..30)) {
        let mut fixture = Fixture::with_bound_claim();
        let controller = fixture.controller();
        let key = Fixture::volume_key();

        for (operation, number) in steps {
            match operation {
                0 => fixture.cluster.compact(&NODES),
                1..=3 => {
                    let name = if operation == 1 { "other" } else { key.name() };
                    let orphans = [(name.to_owned(), Orphan::default())].into();
                    fixture.set_storage(&format!("n{number}"), &NodeStorage { orphans, ..NodeStorage::default() });
                }
                _ => fixture.set_storage(&format!("n{number}"), &NodeStorage::default()),
            }

            let now = fixture.cluster.now();
            let view = fixture.cluster.view();
            let (_, volume) = objects::get::<PersistentVolume>(&view, &key).unwrap();
            let facts = Facts::gather(&controller, &view, &volume, &Record::of(&volume), None, &now);

            let has_orphan = |storage: &NodeStorage| storage.orphans.contains_key(key.name());
            let scanned = view.all().filter(|(_, node)| node.storage.is_some_and(has_orphan));
            prop_assert_eq!(facts.orphan_nodes, scanned.map(|(name, _)| name).collect::<Vec<_>>());
        }
    }
}
