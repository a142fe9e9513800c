//! The watches of one resource, indexed by scope. A change costs nothing for a watch whose scope it does not affect:
//! the watch is not woken, and later skips the change without reading it.

use crate::read::{Dimension, Scope};
use raftsman_state::{Resource, View};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::Notify;

struct Subscriber {
    /// The first change in its scope since it last asked.
    first_change: Option<u64>,
    wake: Arc<Notify>,
}

/// The watches of one scope.
#[derive(Default)]
struct Group {
    members: BTreeMap<u64, Subscriber>,
    /// The revision of the view that last woke this group.
    woken_at: u64,
}

impl Group {
    /// Wakes the members, at most once for each view.
    fn wake(&mut self, change: u64, view: u64) {
        if std::mem::replace(&mut self.woken_at, view) == view {
            return;
        }
        for member in self.members.values_mut().filter(|member| member.first_change.is_none()) {
            member.first_change = Some(change);
            member.wake.notify_one();
        }
    }
}

/// A watch's progress through the revisions since its last poll.
pub(super) struct Progress {
    /// No change up to this revision affected the scope.
    pub unchanged_until: u64,
    /// The revision at which the next `Progress` starts.
    pub routed: u64,
}

/// A watch's entry among the [`Subscribers`].
pub(super) struct Registration {
    pub id: u64,
    /// The watch is notified of the changes after this revision.
    pub since: u64,
}

pub(super) struct Subscribers {
    /// By dimension and value.
    groups: [HashMap<String, Group>; 4],
    /// All changes up to this revision were routed.
    routed: u64,
    next_id: u64,
}

impl Subscribers {
    pub(super) fn new(revision: u64) -> Self {
        Self { groups: Default::default(), routed: revision, next_id: 0 }
    }

    /// The number of watches with exactly this scope.
    pub(super) fn count(&self, dimension: Dimension, value: &str) -> usize {
        self.groups[dimension as usize].get(value).map_or(0, |group| group.members.len())
    }

    /// Adds a watch.
    pub(super) fn insert(&mut self, scope: &Scope, wake: Arc<Notify>) -> Registration {
        self.next_id += 1;
        let group = self.groups[scope.dimension as usize].entry(scope.value.clone()).or_default();
        group.members.insert(self.next_id, Subscriber { first_change: None, wake });

        Registration { id: self.next_id, since: self.routed }
    }

    pub(super) fn remove(&mut self, scope: &Scope, id: u64) {
        let groups = &mut self.groups[scope.dimension as usize];
        let Some(group) = groups.get_mut(&scope.value) else { return };
        group.members.remove(&id);
        if group.members.is_empty() {
            groups.remove(&scope.value);
        }
    }

    /// Returns a watch's progress. The next change in its scope wakes it again.
    pub(super) fn take(&mut self, scope: &Scope, id: u64) -> Progress {
        let group = self.groups[scope.dimension as usize].get_mut(&scope.value);
        let first_change = group.and_then(|group| group.members.get_mut(&id)?.first_change.take());
        let unchanged_until = first_change.map_or(self.routed, |revision| revision.saturating_sub(1));
        Progress { unchanged_until, routed: self.routed }
    }

    /// Wakes the watches that the view's new changes may concern.
    pub(super) fn route(&mut self, view: &View, resource: &Resource) {
        let since = self.routed;
        let until = view.revision();
        self.routed = since.max(until);

        if until <= since || view.table(resource).is_some_and(|table| table.newest_revision() <= since) {
            return;
        }
        let Ok(changes) = view.changes_after(resource, since) else {
            // Compacted history may have affected any scope.
            self.groups.iter_mut().flat_map(HashMap::values_mut).for_each(|group| group.wake(since + 1, until));
            return;
        };

        for change in changes {
            for (dimension, value) in Scope::affected_by(change) {
                if let Some(group) = self.groups[dimension as usize].get_mut(value) {
                    group.wake(change.revision, until);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use raftsman_state::{Body, Key, Meta, Object, Op, State, Txn};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    fn pods() -> Resource {
        Resource::from("pods")
    }

    /// Writes a pod on a node, or deletes it.
    fn write(state: &mut State, namespace: &str, name: &str, node: Option<&str>) {
        let key = Key::new(&pods(), namespace, name);
        let op = match node {
            Some(node) => {
                let meta = Meta { fields: [("spec.nodeName", node)].into_iter().collect(), ..Meta::default() };
                Op::Put { key, meta: Arc::new(meta), body: Body::plain("{}") }
            }
            None => Op::Delete { key },
        };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    #[test]
    fn change_wakes_one_of_many_node_watches() {
        let mut state = State::default();
        let mut subscribers = Subscribers::new(0);
        let wakes: Vec<Arc<Notify>> = (0..1000).map(|_| Arc::default()).collect();
        for (node, wake) in wakes.iter().enumerate() {
            subscribers.insert(&Scope::new(Dimension::Node, &node.to_string()), wake.clone());
        }
        write(&mut state, "default", "a", Some("7"));
        subscribers.route(&state.view(), &pods());
        let woken: Vec<usize> = (0..1000).filter(|node| wakes[*node].notified().now_or_never().is_some()).collect();
        assert_eq!(woken, [7]);
    }

    #[test]
    fn watch_skips_exactly_the_changes_before_the_first_in_its_scope() {
        let contains = |scope: &Scope, object: &Object| match scope.dimension {
            Dimension::All => true,
            Dimension::Namespace => object.key.namespace() == scope.value,
            Dimension::Name => object.key.name() == scope.value,
            Dimension::Node => object.meta.field("spec.nodeName") == Some(scope.value.as_str()),
        };

        let mut random = StdRng::seed_from_u64(1);
        let mut state = State::default();
        let mut subscribers = Subscribers::new(0);
        let scopes = [(Dimension::All, ""), (Dimension::Namespace, "a"), (Dimension::Name, "b"), (Dimension::Node, "")];
        let mut watches = scopes.map(|(dimension, value)| {
            let scope = Scope::new(dimension, value);
            let wake = Arc::new(Notify::new());
            let Registration { id, since } = subscribers.insert(&scope, wake.clone());
            (scope, wake, id, since)
        });

        for _ in 0..2000 {
            for _ in 0..random.random_range(0..3) {
                let [namespace, name] = [(); 2].map(|()| ["a", "b", "c", "d"][random.random_range(0..4_usize)]);
                let node = [None, Some(""), Some("a"), Some("b")][random.random_range(0..4_usize)];
                write(&mut state, namespace, name, node);
            }

            let view = state.view();
            subscribers.route(&view, &pods());

            let (scope, wake, id, since) = &mut watches[random.random_range(0..4_usize)];
            let first = view.changes_after(&pods(), *since).unwrap().find(|change| {
                contains(scope, &change.object) || change.previous.as_ref().is_some_and(|old| contains(scope, old))
            });
            let progress = subscribers.take(scope, *id);
            assert_eq!(progress.unchanged_until, first.map_or(view.revision(), |change| change.revision - 1));
            assert_eq!(wake.notified().now_or_never().is_some(), first.is_some());
            *since = progress.routed;
        }

        watches.iter().for_each(|(scope, _, id, _)| subscribers.remove(scope, *id));
        assert!(subscribers.groups.iter().all(HashMap::is_empty));
    }
}
