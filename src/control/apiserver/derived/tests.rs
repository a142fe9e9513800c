use super::testing::{Stored, any_name, apply, assert_agrees_with_rebuild};
use super::*;
use raftsman_state::{Key, Op, State};
use rand::RngExt as _;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

const RESOURCES: [&str; 2] = ["things", "others"];

/// Copies each object's JSON, and counts the differences that it and its clones are given.
#[derive(Clone, Default)]
struct Copies {
    objects: PersistentMap<Key, bytes::Bytes>,
    applied: Arc<AtomicUsize>,
}

impl Index for Copies {
    fn apply(&mut self, differences: &[Difference<'_>]) {
        self.applied.fetch_add(differences.len(), Ordering::Relaxed);

        for Difference { key, old, new } in differences {
            assert_eq!(self.objects.get(*key).cloned(), old.map(|old| old.json()), "{key}");
            match new {
                Some(new) => self.objects.insert_mut((*key).clone(), new.json()),
                None => assert!(self.objects.remove_mut(*key)),
            }
        }
    }
}

fn copies() -> Derived<Copies> {
    Derived::new(&RESOURCES, Copies::default())
}

/// Checks the index of a view, and returns the number of differences that it took.
fn work(derived: &Derived<Copies>, view: &View) -> usize {
    let index = derived.at(view);

    let mut stored: Vec<_> = RESOURCES.iter().flat_map(|name| view.list(&Resource::from(*name), None)).collect();
    stored.sort_by(|a, b| a.key.cmp(&b.key));
    let expected: Vec<_> = stored.iter().map(|object| (&object.key, object.json())).collect();
    assert_eq!(index.objects.iter().map(|(key, json)| (key, json.clone())).collect::<Vec<_>>(), expected);

    index.applied.swap(0, Ordering::Relaxed)
}

fn put(state: &mut State, name: &str, value: &str) -> View {
    apply(state, Stored::new("things", "", name, json!({ "value": value })).put())
}

#[test]
fn index_has_the_objects_of_any_view() {
    assert_agrees_with_rebuild(
        copies,
        |rng| {
            let resource = RESOURCES[rng.random_range(0..2)];
            Stored::new(resource, any_name(rng), any_name(rng), json!({ "value": any_name(rng) }))
        },
        |derived, view| {
            work(derived, view);
        },
    );
}

#[test]
fn parsed_objects_agree_with_a_rebuild() {
    assert_agrees_with_rebuild(
        || Derived::by_name("things", |_, json| (json["value"] != "a").then(|| json.clone())),
        |rng| Stored::new("things", "", any_name(rng), json!({ "value": any_name(rng) })),
        |derived, view| derived.at(view).values().cloned().collect::<Vec<_>>(),
    );
}

#[test]
fn work_is_in_proportion_to_the_changes() {
    let derived = copies();
    let mut state = State::default();
    let old = (0..100).map(|number| put(&mut state, &number.to_string(), "old")).collect::<Vec<_>>().pop().unwrap();
    assert_eq!(work(&derived, &old), 100);

    put(&mut state, "1", "passing");
    let new = put(&mut state, "1", "new");
    assert_eq!(work(&derived, &new), 1);
    assert_eq!(work(&derived, &old), 1);
    assert_eq!(work(&derived, &new), 0, "an older view does not displace a newer one");

    put(&mut state, "2", "new");
    let compacted = apply(&mut state, Op::Compact { resource: Resource::from("things"), floor: u64::MAX });
    assert_eq!(work(&derived, &compacted), 1);
    assert_eq!(work(&derived, &apply(&mut state, Op::BeginEpoch { revision: 0, epoch: 0 })), 0);
}

#[test]
fn another_history_with_the_same_revisions_is_told_apart() {
    let derived = copies();
    let mut one = State::default();
    put(&mut one, "a", "common");
    let mut other = one.clone();

    work(&derived, &put(&mut one, "b", "one"));
    work(&derived, &put(&mut other, "c", "other"));
    work(&derived, &put(&mut one, "d", "one"));
    work(&derived, &other.view());
    assert_eq!(work(&derived, &other.view()), 0);
}

/// Its update ends only once another task of the runtime has run.
#[derive(Clone)]
struct WaitsForTask;

impl Index for WaitsForTask {
    fn apply(&mut self, _: &[Difference<'_>]) {
        let (sender, receiver) = mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(30)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_during_a_large_update() {
    let view = put(&mut State::default(), "a", &"x".repeat(MAX_INLINE_BYTES));

    tokio::spawn(async move { Derived::new(&RESOURCES, WaitsForTask).at(&view) }).await.unwrap();
}
