//! What every plan for a divided, stateless workload must satisfy. The checks use the pods that really are ready, of which
//! the planner has only late reports.

use super::world::is_broken;

/// What the hub orders one cluster to run.
#[derive(Debug, Clone, Default)]
pub struct Order {
    pub replicas: i64,
    /// Empty if the cluster has no Work.
    pub image: String,
}

/// The effect of one plan on one cluster.
#[derive(Debug, Clone, Default)]
pub struct Transition {
    pub before: Order,
    pub after: Order,
    pub ready: i64,
    pub is_selected: bool,
    pub is_silent: bool,
    pub is_on_hold: bool,
}

impl Transition {
    fn is_updated(&self) -> bool {
        !self.before.image.is_empty() && !self.after.image.is_empty() && self.before.image != self.after.image
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Violation {
    /// A ready replica is stopped only if `spec.replicas` ready ones remain. An autoscaled copy is stopped only if the
    /// remaining ones have at least as many ready replicas.
    StoppedBeforeReplaced,
    /// A selected cluster never finds an order to stop all replicas when its silence ends.
    SilentClusterEmptied,
    /// A version that fails in one cluster reaches no other, even if that one is put on hold or deselected.
    BrokenVersionSpread,
    /// A cluster on hold keeps its version.
    HeldClusterUpdated,
}

/// `total` is `None` for an autoscaled workload.
pub fn check(clusters: &[Transition], total: Option<i64>) -> Result<(), Violation> {
    let surviving = |cluster: &Transition, order: &Order| match total {
        None if order.replicas > 0 => cluster.ready,
        _ => cluster.ready.min(order.replicas),
    };
    let remaining: i64 = clusters.iter().map(|cluster| surviving(cluster, &cluster.after)).sum();

    for (index, cluster) in clusters.iter().enumerate() {
        let stops_ready = surviving(cluster, &cluster.after) < surviving(cluster, &cluster.before);
        if stops_ready && remaining < total.unwrap_or(cluster.ready) {
            return Err(Violation::StoppedBeforeReplaced);
        }

        if cluster.is_selected && cluster.is_silent && cluster.before.replicas > 0 && cluster.after.replicas == 0 {
            return Err(Violation::SilentClusterEmptied);
        }

        let has_tried = |(other_index, other): (usize, &Transition)| {
            other_index != index && other.before.replicas > 0 && other.after.image == cluster.after.image
        };
        let has_other_version =
            |other: &Transition| other.before.replicas > 0 && other.before.image != cluster.after.image;
        let joins_rollout = cluster.before.image.is_empty() && clusters.iter().any(has_other_version);

        if (cluster.is_updated() || joins_rollout)
            && is_broken(&cluster.after.image)
            && clusters.iter().enumerate().any(has_tried)
        {
            return Err(Violation::BrokenVersionSpread);
        }

        if cluster.is_updated() && cluster.is_on_hold {
            return Err(Violation::HeldClusterUpdated);
        }
    }

    Ok(())
}

#[test]
fn each_invariant_detects_its_violation() {
    let order = |replicas, image: &str| Order { replicas, image: image.to_owned() };
    let change =
        |after| Transition { before: order(2, "web:1"), after, ready: 2, is_selected: true, ..Transition::default() };
    let stopped = change(order(0, "web:1"));
    let broken = change(order(2, "broken"));

    for total in [Some(2), None] {
        assert_eq!(check(std::slice::from_ref(&stopped), total), Err(Violation::StoppedBeforeReplaced));
    }
    assert_eq!(
        check(&[Transition { is_silent: true, ready: 0, ..stopped }], None),
        Err(Violation::SilentClusterEmptied)
    );
    assert_eq!(check(&[broken.clone(), broken.clone()], None), Err(Violation::BrokenVersionSpread));
    assert_eq!(check(&[Transition { is_on_hold: true, ..broken }], None), Err(Violation::HeldClusterUpdated));
}
