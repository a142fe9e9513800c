//! The persistent sequence behind tables, the reverse index and history: a B-tree addressed by position, with O(1)
//! clone and copy on write. Its users keep it sorted and find positions by binary search.

use std::cmp::Ordering;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

/// The most items in a node. A write copies each node on its path that a view still holds, including all reference
/// counts, and every batch leaves such a view behind. Nodes are therefore small.
const MAX_WIDTH: usize = 16;
/// The fewest items in any node but the root.
const MIN_WIDTH: usize = MAX_WIDTH / 4;

#[cfg(test)]
thread_local! {
    /// The insertions, replacements and removals on this thread.
    pub(crate) static EDITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// A sequence whose operations take O(log n). As with `Vec`, a position to write must be within bounds.
#[derive(Clone)]
pub(crate) struct PersistentVec<T> {
    len: usize,
    root: Arc<Node<T>>,
}

#[derive(Clone)]
struct Node<T> {
    /// In a leaf, the items. In a branch, the current first item of each child, so no removed item is kept alive.
    items: Vec<T>,
    /// Empty in a leaf.
    children: Vec<PersistentVec<T>>,
}

impl<T> Default for PersistentVec<T> {
    fn default() -> Self {
        Self::from_parts(Vec::new(), Vec::new())
    }
}

impl<T> PersistentVec<T> {
    fn from_parts(items: Vec<T>, children: Vec<Self>) -> Self {
        let len = if children.is_empty() { items.len() } else { total_len(&children) };
        Self { len, root: Arc::new(Node { items, children }) }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The number of leading items that satisfy `predicate`, which must hold for a prefix only.
    pub(crate) fn partition_point(&self, predicate: impl Fn(&T) -> bool) -> usize {
        self.last_of_prefix(predicate).map_or(0, |(position, _)| position + 1)
    }

    /// Returns the item that compares as equal and its position, or else the position at which to insert it.
    pub(crate) fn search(&self, compare: impl Fn(&T) -> Ordering) -> Result<(usize, &T), usize> {
        match self.last_of_prefix(|item| compare(item).is_le()) {
            Some((position, item)) if compare(item).is_eq() => Ok((position, item)),
            Some((position, _)) => Err(position + 1),
            None => Err(0),
        }
    }

    fn last_of_prefix(&self, predicate: impl Fn(&T) -> bool) -> Option<(usize, &T)> {
        let mut node = &*self.root;
        let mut offset = 0;
        loop {
            let at = node.items.partition_point(&predicate).checked_sub(1)?;
            let Some(child) = node.children.get(at) else { return Some((offset + at, &node.items[at])) };
            offset += total_len(&node.children[..at]);
            node = &*child.root;
        }
    }

    /// The items at `positions`, whose end must not exceed the length.
    pub(crate) fn range(&self, positions: Range<usize>) -> Iter<'_, T> {
        Iter { tree: self, front: Default::default(), middle: positions, back: Default::default() }
    }

    pub(crate) fn iter_from(&self, position: usize) -> Iter<'_, T> {
        self.range(position..self.len)
    }

    /// The items of the leaf that holds `position`, and the position within them.
    fn leaf(&self, mut position: usize) -> (&[T], usize) {
        let mut node = &*self.root;
        while let Some((at, within)) = node.child_at(position) {
            node = &*node.children[at].root;
            position = within;
        }
        (&node.items, position)
    }
}

impl<T: Clone> PersistentVec<T> {
    /// Builds the tree bottom-up, in O(n).
    pub(crate) fn from_vec(items: Vec<T>) -> Self {
        let mut level: Vec<Self> = node_sized_parts(items).map(|items| Self::from_parts(items, Vec::new())).collect();
        let branch = |children: Vec<Self>| Self::from_parts(children.iter().map(Self::first).collect(), children);
        while level.len() > 1 {
            level = node_sized_parts(level).map(branch).collect();
        }
        level.pop().unwrap_or_default()
    }

    pub(crate) fn insert(&mut self, position: usize, item: T) {
        self.edit(position, |items, at| insert_exact(items, at, item));
    }

    pub(crate) fn replace(&mut self, position: usize, item: T) -> T {
        self.edit(position, |items, at| std::mem::replace(&mut items[at], item))
    }

    pub(crate) fn remove(&mut self, position: usize) -> T {
        self.edit(position, Vec::remove)
    }

    /// Changes one item of a leaf, and adjusts the height of the tree.
    fn edit<R>(&mut self, position: usize, change: impl FnOnce(&mut Vec<T>, usize) -> R) -> R {
        #[cfg(test)]
        EDITS.set(EDITS.get() + 1);
        let result = self.edit_subtree(position, change);
        if let Some(right) = self.split_if_overfull() {
            let left = std::mem::take(self);
            *self = Self::from_parts(vec![left.first(), right.first()], vec![left, right]);
        } else if self.root.children.len() == 1 {
            *self = self.root.children[0].clone();
        }
        result
    }

    /// Leaves the width of this subtree's root for the caller to correct.
    fn edit_subtree<R>(&mut self, position: usize, change: impl FnOnce(&mut Vec<T>, usize) -> R) -> R {
        let node = Arc::make_mut(&mut self.root);
        let Some((at, within)) = node.child_at(position) else {
            let result = change(&mut node.items, position);
            self.len = node.items.len();
            return result;
        };

        let result = node.children[at].edit_subtree(within, change);
        if within == 0 {
            node.items[at] = node.children[at].first();
        }

        node.rebalance(at);
        self.len = total_len(&node.children);
        result
    }

    /// The first item of a subtree, which is never empty.
    fn first(&self) -> T {
        self.root.items[0].clone()
    }

    /// Splits off and returns the second half of a root that is too wide.
    fn split_if_overfull(&mut self) -> Option<Self> {
        if self.root.items.len() <= MAX_WIDTH {
            return None;
        }
        let node = Arc::make_mut(&mut self.root);
        let half = node.items.len() / 2;
        let children = if node.children.is_empty() { Vec::new() } else { node.children.split_off(half) };
        let right = Self::from_parts(node.items.split_off(half), children);
        node.items.shrink_to_fit();
        node.children.shrink_to_fit();
        self.len -= right.len;
        Some(right)
    }
}

impl<T> Node<T> {
    /// The child that holds `position` (the last one for the end), and the position within it. `None` in a leaf.
    fn child_at(&self, mut position: usize) -> Option<(usize, usize)> {
        let (_, others) = self.children.split_last()?;
        for (at, child) in others.iter().enumerate() {
            if position < child.len {
                return Some((at, position));
            }
            position -= child.len;
        }
        Some((others.len(), position))
    }
}

impl<T: Clone> Node<T> {
    /// Merges the child `at` with a neighbor if it is too narrow, and splits it if it is too wide.
    fn rebalance(&mut self, mut at: usize) {
        if self.children[at].root.items.len() < MIN_WIDTH {
            at = at.saturating_sub(1);
            self.items.remove(at + 1);
            let right = self.children.remove(at + 1);

            let left = &mut self.children[at];
            left.len += right.len;
            let node = Arc::make_mut(&mut left.root);
            node.items.extend_from_slice(&right.root.items);
            node.children.extend_from_slice(&right.root.children);
        }

        if let Some(right) = self.children[at].split_if_overfull() {
            insert_exact(&mut self.items, at + 1, right.first());
            insert_exact(&mut self.children, at + 1, right);
        }
    }
}

fn total_len<T>(subtrees: &[PersistentVec<T>]) -> usize {
    subtrees.iter().map(|subtree| subtree.len).sum()
}

/// Splits `items` evenly into the fewest parts of at most [`MAX_WIDTH`].
fn node_sized_parts<T>(items: Vec<T>) -> impl Iterator<Item = Vec<T>> {
    let parts = items.len().div_ceil(MAX_WIDTH);
    let mut items = items.into_iter();
    (1..=parts).rev().map(move |remaining| {
        let width = items.len() / remaining;
        let mut part = Vec::with_capacity(width);
        part.extend(items.by_ref().take(width));
        part
    })
}

/// Inserts without doubling the capacity.
fn insert_exact<T>(items: &mut Vec<T>, at: usize, item: T) {
    items.reserve_exact(1);
    items.insert(at, item);
}

/// Iterates leaf by leaf, without comparing or allocating.
pub(crate) struct Iter<'a, T> {
    tree: &'a PersistentVec<T>,
    front: slice::Iter<'a, T>,
    /// The positions between `front` and `back`.
    middle: Range<usize>,
    back: slice::Iter<'a, T>,
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        if self.front.as_slice().is_empty() && !self.middle.is_empty() {
            let (leaf, at) = self.tree.leaf(self.middle.start);
            let count = (leaf.len() - at).min(self.middle.len());
            self.front = leaf[at..at + count].iter();
            self.middle.start += count;
        }
        self.front.next().or_else(|| self.back.next())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.front.len() + self.middle.len() + self.back.len();
        (remaining, Some(remaining))
    }
}

impl<'a, T> DoubleEndedIterator for Iter<'a, T> {
    fn next_back(&mut self) -> Option<&'a T> {
        if self.back.as_slice().is_empty() && !self.middle.is_empty() {
            let (leaf, at) = self.tree.leaf(self.middle.end - 1);
            let count = (at + 1).min(self.middle.len());
            self.back = leaf[at + 1 - count..=at].iter();
            self.middle.end -= count;
        }
        self.back.next_back().or_else(|| self.front.next_back())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::Cell;

    /// A sort key, and a value that tells replacements apart.
    type Item = (usize, usize);

    /// Checks the invariants and returns the height.
    fn check(tree: &PersistentVec<Item>, min_width: usize) -> usize {
        let Node { items, children } = &*tree.root;
        assert!((min_width..=MAX_WIDTH).contains(&items.len()));
        if children.is_empty() {
            assert_eq!(tree.len, items.len());
            return 1;
        }
        assert_eq!(tree.len, total_len(children));
        assert_eq!(*items, children.iter().map(PersistentVec::first).collect::<Vec<_>>());
        let heights: Vec<usize> = children.iter().map(|child| check(child, MIN_WIDTH)).collect();
        assert!(heights.len() > 1 && heights.iter().all(|height| *height == heights[0]));
        heights[0] + 1
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_clone_matches_its_model(
            runs in prop::collection::vec((any::<bool>(), 0..900usize, 1..900usize, 1..40usize), 1..20),
        ) {
            let mut tree = PersistentVec::<Item>::default();
            let mut model = Vec::<Item>::new();
            let mut clones = Vec::new();

            for (run, (remove, start, count, stride)) in runs.into_iter().enumerate() {
                for key in (0..count).map(|n| (start + n * stride) % 900) {
                    let position = tree.search(|item| item.0.cmp(&key)).map(|(at, _)| at);
                    prop_assert_eq!(position, model.binary_search_by(|item| item.0.cmp(&key)));

                    match (position, remove) {
                        (Ok(at), true) => assert_eq!(tree.remove(at), model.remove(at)),
                        (Ok(at), false) => {
                            assert_eq!(tree.replace(at, (key, run)), model[at]);
                            model[at] = (key, run);
                        }
                        (Err(at), false) => {
                            tree.insert(at, (key, run));
                            model.insert(at, (key, run));
                        }
                        (Err(_), true) => {}
                    }
                }

                clones.push((tree.clone(), model.clone(), start));
            }

            while tree.len() > 0 {
                tree.remove(tree.len() / 3);
            }
            check(&tree, 0);

            for (tree, model, key) in clones {
                check(&tree, 0);
                prop_assert!(tree.iter_from(0).eq(&model));
                prop_assert!(tree.iter_from(0).rev().eq(model.iter().rev()));

                let end = tree.partition_point(|item| item.0 < key);
                prop_assert_eq!(end, model.partition_point(|item| item.0 < key));

                let mut actual = tree.range(end / 2..end);
                let mut expected = model[end / 2..end].iter();
                for _ in 0..=end {
                    prop_assert_eq!((actual.next(), actual.next_back()), (expected.next(), expected.next_back()));
                }
            }
        }
    }

    #[test]
    fn tree_built_from_a_vector_is_balanced_and_editable() {
        for len in (0..300).chain([4096, 4097]) {
            let mut model: Vec<Item> = (0..len).map(|key| (key, 0)).collect();
            let mut tree = PersistentVec::from_vec(model.clone());
            check(&tree, 0);
            tree.insert(len / 2, (0, 1));
            model.insert(len / 2, (0, 1));
            assert_eq!(tree.remove(0), model.remove(0));
            check(&tree, 0);
            assert!(tree.iter_from(0).eq(&model));
        }
    }

    #[test]
    fn search_and_copy_on_write_are_logarithmic() {
        let mut tree = PersistentVec::default();
        let items: Vec<Arc<usize>> = (0..50_000).map(Arc::new).collect();
        items.iter().for_each(|item| tree.insert(**item, item.clone()));

        for key in [0, 25_000, 49_999] {
            let comparisons = Cell::new(0);
            let position = tree.partition_point(|item| {
                comparisons.set(comparisons.get() + 1);
                **item < key
            });
            assert_eq!(tree.iter_from(position).next(), Some(&items[key]));
            assert!(comparisons.get() <= 32, "{comparisons:?}");
        }

        let references = || items.iter().map(Arc::strong_count).sum::<usize>();
        let before = references();
        let _snapshot = tree.clone();
        tree.replace(25_000, Arc::new(25_000));
        assert!(references() - before <= 6 * MAX_WIDTH);
    }
}
