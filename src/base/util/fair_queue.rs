//! A queue that serves namespaces in turn, and the items of one namespace in order.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

#[derive(Debug)]
pub struct FairQueue<T> {
    /// No queue is empty.
    queues: HashMap<Arc<str>, VecDeque<T>>,
    /// The keys of `queues`, in the order in which they are served.
    order: VecDeque<Arc<str>>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { queues: HashMap::new(), order: VecDeque::new(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn len_of(&self, namespace: &str) -> usize {
        self.queues.get(namespace).map_or(0, VecDeque::len)
    }

    pub fn push(&mut self, namespace: &str, item: T) {
        self.len += 1;
        if let Some(queue) = self.queues.get_mut(namespace) {
            queue.push_back(item);
            return;
        }
        let namespace: Arc<str> = namespace.into();
        self.order.push_back(namespace.clone());
        self.queues.insert(namespace, VecDeque::from([item]));
    }

    /// Takes the oldest item of the next namespace.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_from(|_| true)
    }

    /// Pops from the next namespace that is eligible. The skipped ones keep their position.
    pub fn pop_from(&mut self, is_eligible: impl Fn(&str) -> bool) -> Option<T> {
        let position = self.namespaces().position(is_eligible)?;
        let namespace = self.order.remove(position)?;
        let queue = self.queues.get_mut(&namespace)?;
        let item = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(&namespace);
        } else {
            self.order.push_back(namespace);
        }
        self.len -= 1;
        Some(item)
    }

    /// The namespaces that have items, next turn first.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.order.iter().map(|namespace| &**namespace)
    }

    /// Undoes a [`Self::pop`]: the item is the next to be taken.
    pub fn put_back(&mut self, namespace: &str, item: T) {
        let namespace: Arc<str> = namespace.into();
        let queue = self.queues.entry(namespace.clone()).or_default();
        // A namespace that was served recently is near the end.
        if !queue.is_empty()
            && let Some(index) = self.order.iter().rposition(|other| *other == namespace)
        {
            self.order.remove(index);
        }
        queue.push_front(item);
        self.order.push_front(namespace);
        self.len += 1;
    }

    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.queues.retain(|_, queue| {
            queue.retain(&keep);
            !queue.is_empty()
        });
        self.order.retain(|namespace| self.queues.contains_key(namespace));
        self.len = self.queues.values().map(VecDeque::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace_of(item: u32) -> &'static str {
        match item {
            1..=3 => "a",
            4 => "b",
            _ => "c",
        }
    }

    fn queue() -> FairQueue<u32> {
        let mut queue = FairQueue::default();
        (1..=6).for_each(|item| queue.push(namespace_of(item), item));
        queue
    }

    fn drain(mut queue: FairQueue<u32>) -> Vec<u32> {
        let len = queue.len();
        let items: Vec<u32> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!((items.len(), queue.len(), queue.queues.len()), (len, 0, 0));
        items
    }

    #[test]
    fn namespaces_take_turns() {
        assert_eq!(drain(queue()), [1, 4, 5, 2, 6, 3]);
    }

    #[test]
    fn skipped_namespaces_keep_their_position() {
        let mut queue = queue();
        assert_eq!(queue.pop_from(|namespace| namespace == "b"), Some(4));
        assert_eq!((queue.len_of("a"), queue.len_of("b")), (3, 0));
        assert_eq!(drain(queue), [1, 5, 2, 6, 3]);
    }

    #[test]
    fn put_back_undoes_pop() {
        for count in 0..=6 {
            let mut changed = queue();
            let taken: Vec<_> = (0..count).map(|_| changed.pop().unwrap()).collect();
            taken.into_iter().rev().for_each(|item| changed.put_back(namespace_of(item), item));
            assert_eq!(drain(changed), drain(queue()), "{count}");
        }
    }

    #[test]
    fn retain_forgets_emptied_namespaces() {
        let mut queue = queue();
        queue.retain(|item| item % 2 == 1);
        assert_eq!(drain(queue), [1, 5, 3]);
    }
}
