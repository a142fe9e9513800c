use super::*;
use proptest::prelude::*;
use raftsman_state::Key;

fn key(name: &str) -> WorkKey {
    Key::new(&"pods".into(), "default", name)
}

fn names(queue: &mut WorkQueue) -> Vec<String> {
    std::iter::from_fn(|| queue.pop()).map(|(key, _)| key.name().to_owned()).collect()
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn duplicate_keys_are_queued_once() {
    let mut queue = WorkQueue::default();
    for name in ["a", "b", "a", "a"] {
        queue.add(key(name));
    }
    assert_eq!(names(&mut queue), ["a", "b"]);
}

#[test]
fn key_added_while_running_is_requeued() {
    let mut queue = WorkQueue::default();
    queue.add(key("a"));
    assert!(queue.pop().is_some());
    queue.add(key("a"));
    assert!(queue.pop().is_none(), "never twice at once");
    queue.done(&key("a"), Outcome::Succeeded(None), ms(0));
    assert_eq!(names(&mut queue), ["a"]);
}

#[test]
fn failures_back_off_and_a_success_forgets_them() {
    let mut queue = WorkQueue::default();
    let failure = Arc::new(Failure { verb: "create", message: "no".into() });
    queue.add(key("a"));

    let mut now = ms(0);
    for expected in [5, 10, 20, 40] {
        queue.promote(now);
        queue.pop().unwrap();
        queue.done(&key("a"), Outcome::Failed(Some(failure.clone())), now);
        assert_eq!(queue.next_due(), Some(now + ms(expected)));
        now += ms(expected);
    }

    queue.promote(now);
    assert_eq!(queue.pop().unwrap().1, Some(failure));
    queue.done(&key("a"), Outcome::Succeeded(None), now);
    assert!(queue.items.is_empty(), "an idle key leaves no state");

    for _ in 0..40 {
        queue.add(key("a"));
        queue.pop().unwrap();
        queue.done(&key("a"), Outcome::Failed(None), ms(0));
    }
    assert_eq!(queue.next_due(), Some(MAX_BACKOFF));
}

#[test]
fn a_change_overtakes_a_delay() {
    let mut queue = WorkQueue::default();
    queue.add(key("a"));
    queue.pop().unwrap();
    queue.done(&key("a"), Outcome::Succeeded(Some(ms(1000))), ms(0));
    queue.add(key("a"));
    assert_eq!(names(&mut queue), ["a"]);
    queue.done(&key("a"), Outcome::Succeeded(None), ms(10));
    queue.promote(ms(2000));
    assert!(queue.pop().is_none());
}

#[test]
fn a_backlog_does_not_delay_another_namespace() {
    let mut queue = WorkQueue::default().with_limit(2);
    (0..1000).for_each(|number| queue.add(key(&number.to_string())));
    assert_eq!(names(&mut queue), ["0", "1"]);
    assert!(!queue.has_ready());

    let small = |name| Key::new(&"pods".into(), "small", name);
    queue.add(small("a"));
    queue.add(small("b"));
    assert!(queue.has_ready());
    assert_eq!(names(&mut queue), ["a"], "one key beyond the limit");

    queue.done(&small("a"), Outcome::Succeeded(None), ms(0));
    queue.done(&key("0"), Outcome::Succeeded(None), ms(0));
    assert_eq!(names(&mut queue), ["2", "b"]);
}

#[test]
fn resync_keys_get_no_entry_until_they_are_popped() {
    let mut queue = WorkQueue::default().with_limit(1);
    queue.request_resync(ms(10));
    assert_eq!((queue.has_resync_work(), queue.next_due()), (false, Some(ms(10))));
    queue.promote(ms(10));
    assert!(queue.has_resync_work() && queue.take_resync_request());
    let mut keys = FairQueue::default();
    for name in ["running", "ready", "a", "b"] {
        keys.push("default", key(name));
    }
    queue.begin_resync(keys);
    assert!(queue.items.is_empty());
    queue.add(key("running"));
    queue.add(key("ready"));
    assert_eq!(names(&mut queue), ["running"]);
    assert_eq!(queue.pop_resync().unwrap().0, key("a"));
    assert!(!queue.has_resync_work() && queue.pop_resync().is_none(), "at the limit");

    queue.request_resync(ms(10));
    queue.promote(ms(10));
    assert!(!queue.take_resync_request(), "the current resync is finished first");
    queue.done(&key("a"), Outcome::Succeeded(None), ms(10));
    assert_eq!(queue.pop_resync().unwrap().0, key("b"));
    assert!(queue.take_resync_request());
    for (done, next) in [("running", "ready"), ("ready", "running")] {
        queue.done(&key(done), Outcome::Succeeded(None), ms(10));
        assert_eq!(names(&mut queue), [next]);
    }
}

#[test]
fn a_key_that_is_repeatedly_expensive_takes_a_tenth_of_the_time() {
    let plans_in_two_seconds = |cost: fn(usize) -> u64| {
        let mut queue = WorkQueue::default();
        let mut now = ms(0);
        let mut plans = 0;

        while now < ms(2000) {
            queue.add(key("a"));
            queue.promote(now);
            if queue.pop().is_none() {
                now += ms(1);
                continue;
            }

            now += ms(cost(plans));
            queue.record_cost(&key("a"), ms(cost(plans)), now);
            queue.done(&key("a"), Outcome::Succeeded(None), now);
            plans += 1;
        }

        plans
    };

    assert_eq!(plans_in_two_seconds(|_| 20), 11);
    assert_eq!(plans_in_two_seconds(|plan| if plan == 0 { 1000 } else { 1 }), 1001, "one slow plan causes no pause");
}

#[derive(Debug, Clone)]
enum Step {
    Add(u8),
    Pop,
    Done(usize, bool),
    Pass(u16),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..5_u8).prop_map(Step::Add),
        Just(Step::Pop),
        (0..5_usize, any::<bool>()).prop_map(|(at, succeeded)| Step::Done(at, succeeded)),
        (0..500_u16).prop_map(Step::Pass),
    ]
}

proptest! {
    /// Every added key is popped at least once afterwards, and no key runs twice at once.
    #[test]
    fn keys_are_never_lost_or_run_concurrently(steps in prop::collection::vec(step(), 0..200)) {
        let mut queue = WorkQueue::default();
        let mut now = ms(0);
        let mut running = Vec::<WorkKey>::new();
        let mut pending = BTreeSet::new();

        for step in steps {
            match step {
                Step::Add(n) => {
                    let key = key(&n.to_string());
                    pending.insert(key.clone());
                    queue.add(key);
                }
                Step::Pop => if let Some((key, _)) = queue.pop() {
                    prop_assert!(!running.contains(&key));
                    pending.remove(&key);
                    running.push(key);
                },
                Step::Done(at, succeeded) => if at < running.len() {
                    let key = running.swap_remove(at);
                    queue.done(&key, if succeeded { Outcome::Succeeded(None) } else { Outcome::Failed(None) }, now);
                },
                Step::Pass(by) => {
                    now += ms(u64::from(by));
                    queue.promote(now);
                }
            }
        }

        for key in running.drain(..) {
            queue.done(&key, Outcome::Succeeded(None), now);
        }
        while let Some((key, _)) = queue.pop() {
            pending.remove(&key);
            queue.done(&key, Outcome::Succeeded(None), now);
        }

        prop_assert!(pending.is_empty(), "{pending:?}");
    }
}
