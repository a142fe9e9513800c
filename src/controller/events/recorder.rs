//! Event recorder: writes Events in the background and in concurrent batches, since every pod start produces several.

use super::{CorrelatedEvent, EventCorrelator, EventSource, record};
use crate::{Clock, EventSpec, ExecuteError, Executor, ViewSource};
use futures::StreamExt as _;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_util::panic_guard;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How long Events are collected before a batch is written.
const BATCH_DELAY: Duration = Duration::from_millis(200);
const MAX_CONCURRENT_WRITES: usize = 128;
/// Attempts per Event when concurrent updates conflict.
const MAX_ATTEMPTS: usize = 4;
/// Further Events are dropped: they arrive faster than they can be written.
const MAX_QUEUED_EVENTS: usize = 50_000;

pub struct EventRecorder {
    views: Arc<dyn ViewSource>,
    executor: Arc<dyn Executor>,
    clock: Arc<dyn Clock>,
    correlator: Mutex<EventCorrelator>,
    queue: Mutex<EventQueue>,
}

#[derive(Default)]
struct EventQueue {
    events: Vec<QueuedEvent>,
    writing: bool,
}

struct QueuedEvent {
    event: EventSpec,
    component: String,
    host: Option<String>,
    correlated: CorrelatedEvent,
    time: Timestamp,
}

impl EventRecorder {
    pub fn new(views: Arc<dyn ViewSource>, executor: Arc<dyn Executor>, clock: Arc<dyn Clock>) -> Self {
        Self { views, executor, clock, correlator: Mutex::default(), queue: Mutex::default() }
    }

    /// Queues an Event unless the spam filter drops it. Does not wait for the write, and ignores its failure.
    pub fn emit(self: &Arc<Self>, event: &EventSpec, source: EventSource<'_>) {
        let Some(correlated) = self.correlator.lock().admit(event, source, self.clock.mono()) else {
            return;
        };
        let (component, host) = (source.component.to_owned(), source.host.map(str::to_owned));
        let queued = QueuedEvent { event: event.clone(), component, host, correlated, time: self.clock.time() };
        let mut queue = self.queue.lock();
        if queue.events.len() < MAX_QUEUED_EVENTS {
            queue.events.push(queued);
        }
        if !std::mem::replace(&mut queue.writing, true) {
            tokio::spawn(self.clone().flush_loop());
        }
    }

    async fn flush_loop(self: Arc<Self>) {
        loop {
            tokio::time::sleep(BATCH_DELAY).await;
            let events = {
                let mut queue = self.queue.lock();
                queue.writing = !queue.events.is_empty();
                std::mem::take(&mut queue.events)
            };
            if events.is_empty() {
                return;
            }
            let write_group = async |group: &Vec<QueuedEvent>| {
                for queued in group {
                    panic_guard::catch_async("events", &queued.event.regarding.key, self.write_event(queued)).await;
                }
            };
            futures::stream::iter(&by_object(events)).for_each_concurrent(MAX_CONCURRENT_WRITES, write_group).await;
        }
    }

    async fn write_event(&self, QueuedEvent { event, component, host, correlated, time }: &QueuedEvent) {
        let source = EventSource { component, host: host.as_deref() };
        for _ in 0..MAX_ATTEMPTS {
            let action = record(&self.views.view(), event, source, correlated, *time);
            match self.executor.execute(component, &action).await {
                Ok(()) => return,
                Err(ExecuteError::Conflict(_) | ExecuteError::AlreadyExists(_)) => {}
                Err(error) => {
                    let key = &event.regarding.key;
                    return tracing::debug!(component, %key, %error, "failed to write Event");
                }
            }
        }
    }
}

/// Groups the Events that are counted on one object. Each group is written sequentially, because concurrent writes
/// would conflict.
fn by_object(events: Vec<QueuedEvent>) -> Vec<Vec<QueuedEvent>> {
    let (mut indexes, mut groups) = (HashMap::new(), Vec::<Vec<QueuedEvent>>::new());
    for queued in events {
        let index = *indexes.entry(queued.correlated.dedup_key).or_insert(groups.len());
        match groups.get_mut(index) {
            Some(group) => group.push(queued),
            None => groups.push(vec![queued]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::{self, PODS};
    use crate::testing::Cluster;
    use crate::{Action, SystemClock};
    use raftsman_state::View;
    use serde_json::json;
    use tokio::sync::watch;

    #[derive(Default)]
    struct FakeApi(Mutex<Cluster>);

    impl ViewSource for FakeApi {
        fn view(&self) -> View {
            self.0.lock().view()
        }

        fn revisions(&self) -> watch::Receiver<u64> {
            watch::Sender::new(0).subscribe()
        }
    }

    #[async_trait::async_trait]
    impl Executor for FakeApi {
        async fn execute(&self, _controller: &str, action: &Action) -> Result<(), ExecuteError> {
            tokio::task::yield_now().await;
            self.0.lock().execute(action)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn events_are_batched_and_counted() {
        let api = Arc::new(FakeApi::default());
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "namespace": "x"}});
        let pod = api.0.lock().put(pod);
        let recorder = Arc::new(EventRecorder::new(api.clone(), api.clone(), Arc::new(SystemClock::new())));
        let Action::Event(event) = objects::event(&pod, ("v1", "Pod"), true, "Because", "m".to_owned()) else { return };
        for _ in 0..20 {
            recorder.emit(&event, EventSource::controller("tests"));
        }
        recorder.emit(&EventSpec { message: "other".to_owned(), ..event }, EventSource::controller("tests"));
        let counts = || {
            let cluster = api.0.lock();
            let keys = objects::keys(&cluster.view(), &objects::EVENTS);
            let mut counts: Vec<_> = keys.iter().map(|key| cluster.json(key)["count"].as_i64().unwrap()).collect();
            counts.sort_unstable();
            counts
        };
        assert!(counts().is_empty());
        tokio::time::sleep(BATCH_DELAY * 2).await;
        assert_eq!(counts(), [1, 20]);
        assert_eq!(pod.key.resource, *PODS);
    }
}
