//! Runs two parts of a long computation in parallel.

use super::executor::current_executor;
use std::io;
use std::sync::mpsc;

/// Items are handed over in batches, so that the threads seldom wake each other.
const BATCH_ITEMS: usize = 128;

/// The producer waits while this many batches are queued.
const QUEUED_BATCHES: usize = 4;

/// Passes the items of `produce` to `consume` in order, and blocks until both have finished. `consume` runs on a thread
/// called `name`, or inline in a simulation.
///
/// # Errors
///
/// The error of `produce`, or the thread could not be started or panicked.
pub fn pipeline<T: Send>(
    name: &str,
    produce: impl FnOnce(&mut dyn FnMut(T)) -> io::Result<()>,
    mut consume: impl FnMut(T) + Send,
) -> io::Result<()> {
    if current_executor().is_some() {
        return produce(&mut consume);
    }

    std::thread::scope(|scope| {
        let (sender, batches) = mpsc::sync_channel::<Vec<T>>(QUEUED_BATCHES);
        let run = move || batches.into_iter().flatten().for_each(consume);
        let consumer = std::thread::Builder::new().name(name.into()).spawn_scoped(scope, run)?;

        let mut batch = Vec::with_capacity(BATCH_ITEMS);
        // Sending fails only if the consumer has panicked, which joining reports.
        let produced = produce(&mut |item| {
            batch.push(item);
            if batch.len() == BATCH_ITEMS {
                let _ = sender.send(std::mem::replace(&mut batch, Vec::with_capacity(BATCH_ITEMS)));
            }
        });
        let _ = sender.send(batch);
        drop(sender);

        consumer.join().map_err(|_| io::Error::other(format!("the thread {name} panicked")))?;
        produced
    })
}

/// Runs `first` on a thread called `name` while `second` runs on this one, and blocks until both have finished. A
/// simulation runs them in turn.
///
/// # Errors
///
/// The error of `first`, or else that of `second`; or the thread could not be started or panicked.
pub fn in_parallel<A: Send, B>(
    name: &str,
    first: impl FnOnce() -> io::Result<A> + Send,
    second: impl FnOnce() -> io::Result<B>,
) -> io::Result<(A, B)> {
    if current_executor().is_some() {
        return Ok((first()?, second()?));
    }

    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(name.into()).spawn_scoped(scope, first)?;
        let second = second();
        let first = thread.join().map_err(|_| io::Error::other(format!("the thread {name} panicked")))?;
        Ok((first?, second?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: usize = 3 * BATCH_ITEMS * QUEUED_BATCHES + 1;

    fn count(items: usize, emit: &mut dyn FnMut(usize)) -> io::Result<()> {
        (0..items).for_each(emit);
        Ok(())
    }

    #[test]
    fn delivers_every_item_in_order() {
        for items in [0, 1, BATCH_ITEMS, MANY] {
            let mut consumed = Vec::new();
            pipeline("test", |emit| count(items, emit), |item: usize| consumed.push(item)).unwrap();
            assert_eq!(consumed, (0..items).collect::<Vec<_>>());
        }
    }

    #[test]
    fn parallel_parts_overlap_and_the_first_error_is_reported() {
        let barrier = std::sync::Barrier::new(2);
        let meet = |result: io::Result<u8>| {
            barrier.wait();
            result
        };
        let fail = |text: &str| meet(Err(io::Error::other(text.to_owned())));
        assert_eq!(in_parallel("test", || meet(Ok(1)), || meet(Ok(2))).unwrap(), (1, 2));
        assert_eq!(in_parallel("test", || fail("first"), || fail("second")).unwrap_err().to_string(), "first");
        assert_eq!(in_parallel("test", || meet(Ok(1)), || fail("second")).unwrap_err().to_string(), "second");
    }

    #[test]
    fn reports_a_failure_of_either_stage() {
        let failed = pipeline("test", |emit| count(MANY, emit).and(Err(io::Error::other("damaged"))), |_: usize| ());
        assert_eq!(failed.unwrap_err().to_string(), "damaged");
        let panicked = pipeline("test", |emit| count(MANY, emit), |item: usize| assert_ne!(item, 5));
        assert_eq!(panicked.unwrap_err().to_string(), "the thread test panicked");
    }
}
