//! A stream that somebody else reads, for as long as the lender allows.

use crate::peers::BoxedStream;
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// Dropping it drops the stream that was lent, and ends it for the borrower.
///
/// Raft's streams of requests to one peer all draw on one place in the log, under one lock, and a transport reads them in a task of
/// its own. One that outlived its answers would take entries from the next, which would then wait for ever newer ones.
pub(crate) struct Loan<T>(Arc<Mutex<Option<Lent<T>>>>);

struct Lent<T> {
    stream: BoxedStream<T>,
    borrower: Waker,
}

impl<T: 'static> Loan<T> {
    /// The loan, and what the borrower reads.
    pub(crate) fn of(stream: BoxedStream<T>) -> (Self, BoxedStream<T>) {
        let shared = Arc::new(Mutex::new(Some(Lent { stream, borrower: Waker::noop().clone() })));
        let loan = Self(shared.clone());
        let borrowed = futures::stream::poll_fn(move |context| match &mut *shared.lock() {
            Some(lent) => {
                lent.borrower.clone_from(context.waker());
                lent.stream.poll_next_unpin(context)
            }
            None => Poll::Ready(None),
        });
        (loan, Box::pin(borrowed))
    }
}

impl<T> Drop for Loan<T> {
    fn drop(&mut self) {
        let lent = self.0.lock().take();
        if let Some(lent) = lent {
            lent.borrower.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use futures::FutureExt;
    use futures::channel::mpsc::unbounded;

    #[test]
    fn what_was_lent_is_dropped_with_the_loan_and_gives_nothing_more() {
        let (sender, receiver) = unbounded();
        let (loan, mut borrowed) = Loan::of(Box::pin(receiver));
        sender.unbounded_send(1).unwrap();
        sender.unbounded_send(2).unwrap();
        assert_eq!(borrowed.next().now_or_never(), Some(Some(1)));
        drop(loan);
        assert!(sender.is_closed());
        assert_eq!(borrowed.next().now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn a_borrower_that_waits_learns_of_the_end() {
        let (loan, mut borrowed) = Loan::<()>::of(Box::pin(futures::stream::pending()));
        let (waits, waiting) = tokio::sync::oneshot::channel();
        let borrower = tokio::spawn(async move {
            waits.send(()).unwrap();
            borrowed.next().await
        });
        waiting.await.unwrap();
        drop(loan);
        assert_eq!(borrower.await.unwrap(), None);
    }
}
