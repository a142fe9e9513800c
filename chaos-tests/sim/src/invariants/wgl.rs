//! Linearizability checker for a single register: the search of Wing and Gong (1993) with Lowe's memoization (2017).

use std::collections::HashSet;
use std::time::Duration;

type Value = u64;

/// One operation on the register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) invoked: Duration,
    /// `None`: the call may take effect at any time after its invocation, or never.
    pub(super) returned: Option<Duration>,
    pub(super) effect: Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Put(Value),
    /// `done`: whether the register held the expected value, if known.
    Swap {
        expected: Option<Value>,
        value: Option<Value>,
        done: Option<bool>,
    },
    Read(Option<Value>),
}

impl Effect {
    /// Returns the register's new value, or `None` if the effect is impossible in this state.
    fn apply(self, register: Option<Value>) -> Option<Option<Value>> {
        match self {
            Self::Put(value) => Some(Some(value)),
            Self::Read(observed) => (observed == register).then_some(register),
            Self::Swap { expected, value, done } => {
                let matches = expected == register;
                (done.is_none_or(|done| done == matches)).then_some(if matches { value } else { register })
            }
        }
    }
}

/// Bit set of the calls that are already linearized.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CallSet(Vec<u64>);

impl CallSet {
    fn contains(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    fn flip(&mut self, at: usize) {
        self.0[at / 64] ^= 1 << (at % 64);
    }
}

/// Searches for a linearization. On failure, returns the candidates at the deepest point of the search, none of which
/// could come next.
pub(super) fn check(calls: &[Call]) -> Result<(), Vec<usize>> {
    let mut order: Vec<usize> = (0..calls.len()).collect();
    order.sort_by_key(|at| calls[*at].invoked);
    let required = calls.iter().filter(|call| call.returned.is_some()).count();

    let mut linearized = CallSet(vec![0; calls.len() / 64 + 1]);
    let mut tried: HashSet<(CallSet, Option<Value>)> = HashSet::new();
    // Each level holds the register's value before it, the untried candidates and the chosen one.
    let mut levels: Vec<Level> = vec![Level::new(None, candidates(calls, &order, &linearized))];
    let mut done = 0;
    let mut farthest = 0;
    let mut stuck = candidates(calls, &order, &linearized);

    while done < required {
        let Some(level) = levels.last_mut() else {
            return Err(stuck);
        };
        let Some(at) = level.open.pop() else {
            levels.pop();
            if let Some(Level { chosen: Some(back), .. }) = levels.last() {
                linearized.flip(*back);
                done -= usize::from(calls[*back].returned.is_some());
            }
            continue;
        };

        let Some(register) = calls[at].effect.apply(level.register) else { continue };
        level.chosen = Some(at);
        linearized.flip(at);
        if !tried.insert((linearized.clone(), register)) {
            linearized.flip(at);
            continue;
        }

        done += usize::from(calls[at].returned.is_some());
        let next = candidates(calls, &order, &linearized);
        if done > farthest {
            farthest = done;
            stuck = next.clone();
        }
        levels.push(Level::new(register, next));
    }

    Ok(())
}

struct Level {
    register: Option<Value>,
    open: Vec<usize>,
    chosen: Option<usize>,
}

impl Level {
    fn new(register: Option<Value>, open: Vec<usize>) -> Self {
        Self { register, open, chosen: None }
    }
}

/// Calls that may come next: those invoked before any other pending call returned. The most likely is last.
fn candidates(calls: &[Call], order: &[usize], linearized: &CallSet) -> Vec<usize> {
    let mut end = Duration::MAX;
    let mut open = Vec::new();
    for at in order.iter().copied().filter(|at| !linearized.contains(*at)) {
        if calls[at].invoked > end {
            break;
        }
        end = end.min(calls[at].returned.unwrap_or(Duration::MAX));
        open.push(at);
    }

    // Try calls that certainly happened before those that may have.
    open.sort_by_key(|at| std::cmp::Reverse(calls[*at].returned.unwrap_or(Duration::MAX)));
    open
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(invoked: u64, returned: impl Into<Option<u64>>, effect: Effect) -> Call {
        let returned = returned.into().map(Duration::from_millis);
        Call { invoked: Duration::from_millis(invoked), returned, effect }
    }

    fn is_linearizable(calls: &[Call]) -> bool {
        check(calls).is_ok()
    }

    #[test]
    fn sequential_calls_have_one_order() {
        assert!(is_linearizable(&[]));
        assert!(is_linearizable(&[call(0, 1, Effect::Put(1)), call(2, 3, Effect::Read(Some(1)))]));
        assert!(!is_linearizable(&[call(0, 1, Effect::Put(1)), call(2, 3, Effect::Read(None))]));
        assert!(!is_linearizable(&[
            call(0, 1, Effect::Put(1)),
            call(2, 3, Effect::Put(2)),
            call(4, 5, Effect::Read(Some(1)))
        ]));
        assert!(!is_linearizable(&[call(0, 1, Effect::Read(Some(9)))]));
    }

    #[test]
    fn concurrent_calls_may_take_any_consistent_order() {
        let put = |value| call(0, 10, Effect::Put(value));
        assert!(is_linearizable(&[put(1), put(2), call(11, 12, Effect::Read(Some(1)))]));
        assert!(is_linearizable(&[put(1), put(2), call(11, 12, Effect::Read(Some(2)))]));
        // Two readers that disagree about the order.
        let disagree = [put(1), put(2), call(1, 3, Effect::Read(Some(1))), call(4, 6, Effect::Read(Some(2)))];
        assert!(is_linearizable(&disagree));
        let back = call(7, 8, Effect::Read(Some(1)));
        assert!(!is_linearizable(&[disagree.as_slice(), &[back]].concat()));
    }

    #[test]
    fn unanswered_write_takes_effect_at_most_once() {
        let lost = call(0, None, Effect::Put(1));
        let read = |at, observed| call(at, at + 1, Effect::Read(observed));
        assert!(is_linearizable(&[lost.clone(), read(5, None), read(7, None)]));
        assert!(is_linearizable(&[lost.clone(), read(5, None), read(7, Some(1))]));
        assert!(!is_linearizable(&[lost.clone(), read(5, Some(1)), read(7, None)]));
        let other = call(6, 7, Effect::Put(2));
        assert!(!is_linearizable(&[lost, read(3, Some(1)), other, read(8, Some(2)), read(10, Some(1))]));
    }

    #[test]
    fn swap_observes_the_previous_value() {
        let swap = |at, expected, value, done| call(at, at + 1, Effect::Swap { expected, value, done });
        assert!(is_linearizable(&[swap(0, None, Some(1), Some(true)), swap(2, Some(1), None, Some(true))]));
        assert!(!is_linearizable(&[swap(0, None, Some(1), Some(true)), swap(2, None, Some(2), Some(true))]));
        assert!(!is_linearizable(&[swap(0, None, Some(1), Some(false))]));
        let unknown = call(0, None, Effect::Swap { expected: None, value: Some(1), done: None });
        assert!(is_linearizable(&[unknown.clone(), swap(2, Some(1), Some(2), Some(true))]));
        assert!(is_linearizable(&[unknown, swap(2, Some(1), Some(2), Some(false))]));
    }

    #[test]
    fn many_overlapping_operations_are_decided() {
        let mut calls: Vec<Call> = (0..300).map(|n| call(n * 3, n * 3 + 20, Effect::Put(n))).collect();
        calls.extend((0..4).map(|n| call(n * 200, None, Effect::Put(1000 + n))));
        calls.push(call(2000, 2001, Effect::Read(Some(299))));
        assert!(is_linearizable(&calls));
        calls.push(call(2002, 2003, Effect::Read(Some(5))));
        assert!(!is_linearizable(&calls));
    }
}
