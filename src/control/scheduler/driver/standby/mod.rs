//! Keeps the scheduler's state up to date on followers, so that a new leader only applies the last few changes.

use super::State;
use crate::config::Configuration;
use crate::queue::QueueConfig;
use parking_lot::Mutex;
use raftsman_state::View;

/// Holds the scheduler's state while no [`super::SchedulerDriver`] uses it. There is one per master.
pub struct Standby {
    queue_config: QueueConfig,
    /// `None` while a driver has the state.
    idle: Mutex<Option<IdleState>>,
}

struct IdleState {
    state: State,
    /// The state comes from a driver, and may hold decisions that were never written.
    has_decisions: bool,
}

impl IdleState {
    fn new(queue_config: &QueueConfig) -> Self {
        Self { state: State::new(queue_config), has_decisions: false }
    }

    fn is_ahead_of(&self, view: &View) -> bool {
        self.state.index.revision() > view.revision()
    }

    /// Brings the state to what a rebuild from `view` would give.
    fn sync(&mut self, view: &View) {
        let State { index, queue, deferred_events } = &mut self.state;
        if std::mem::take(&mut self.has_decisions) {
            deferred_events.clear();
            index.discard_decisions(view, queue);
        } else {
            // Events are not needed: without attempts, no pod is unschedulable.
            index.sync(view, queue);
        }
        // Drop the snapshot, which would otherwise pin all objects replaced since.
        index.view = View::default();
    }
}

impl Standby {
    /// `config` must be the drivers' configuration.
    pub fn new(config: &Configuration) -> Self {
        let queue_config = QueueConfig::from_config(config);
        Self { idle: Mutex::new(Some(IdleState::new(&queue_config))), queue_config }
    }

    /// Applies the changes up to `view`, unless a driver has the state. The first call reads every node and pod.
    pub fn follow(&self, view: &View) {
        let mut guard = self.idle.lock();
        let Some(idle) = guard.as_mut().filter(|idle| !idle.is_ahead_of(view)) else { return };
        // Take the state out, so that after a panic it is rebuilt instead of left half updated.
        let mut taken = std::mem::replace(idle, IdleState::new(&self.queue_config));
        taken.sync(view);
        *idle = taken;
    }

    /// Takes the state, synced to `view`; an empty one if an earlier driver still has it. Returns `None` if the state
    /// is ahead of `view`, in which case the caller must try again with a newer view.
    pub(super) fn take(&self, view: &View) -> Option<State> {
        let mut guard = self.idle.lock();
        if guard.as_ref().is_some_and(|idle| idle.is_ahead_of(view)) {
            return None;
        }
        let mut idle = guard.take().unwrap_or_else(|| IdleState::new(&self.queue_config));
        drop(guard);
        idle.sync(view);
        Some(idle.state)
    }

    pub(super) fn put_back(&self, state: State) {
        *self.idle.lock() = Some(IdleState { state, has_decisions: true });
    }
}

#[cfg(test)]
mod tests;
