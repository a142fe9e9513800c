//! Round-robin scheduling between namespaces, so that one namespace's backlog does not delay another's work.

mod semaphore;

pub(crate) use semaphore::FairSemaphore;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// A FIFO queue per namespace. The namespaces take turns, one item each.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    /// No queue is empty.
    queues: HashMap<Arc<str>, VecDeque<T>>,
    /// The keys of `queues`, next turn first.
    turns: VecDeque<Arc<str>>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { queues: HashMap::new(), turns: VecDeque::new(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn push(&mut self, namespace: &Arc<str>, item: T) {
        self.len += 1;
        if let Some(queue) = self.queues.get_mut(namespace) {
            queue.push_back(item);
        } else {
            self.queues.insert(namespace.clone(), VecDeque::from([item]));
            self.turns.push_back(namespace.clone());
        }
    }

    pub fn pop(&mut self) -> Option<T> {
        self.pop_from(|_| true)
    }

    /// Pops from the next namespace that is eligible. The skipped ones keep their position.
    pub fn pop_from(&mut self, is_eligible: impl Fn(&str) -> bool) -> Option<T> {
        let position = self.namespaces().position(is_eligible)?;
        let namespace = self.turns.remove(position)?;
        let queue = self.queues.get_mut(&namespace)?;
        let item = queue.pop_front()?;
        self.len -= 1;
        if queue.is_empty() {
            self.queues.remove(&namespace);
        } else {
            self.turns.push_back(namespace);
        }
        Some(item)
    }

    /// The namespaces that have items, next turn first.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.turns.iter().map(|namespace| &**namespace)
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn len_of(&self, namespace: &str) -> usize {
        self.queues.get(namespace).map_or(0, VecDeque::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_take_turns_and_keep_their_own_order() {
        let mut queue = FairQueue::default();
        for item in ["a1", "a2", "a3", "b1", "c1", "b2"] {
            queue.push(&Arc::from(&item[..1]), item);
        }
        assert_eq!((queue.len(), queue.len_of("a")), (6, 3));
        assert_eq!(queue.pop_from(|namespace| namespace == "c"), Some("c1"));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), ["a1", "b1", "a2", "b2", "a3"]);
        assert!(queue.is_empty() && queue.queues.is_empty());
    }
}
