//! Clocks, sleeps and timeouts in the current member's time.

use super::context::{Context, current};
use super::executor::{Timer, current_executor};
use pin_project_lite::pin_project;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// A moment on the member's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(tokio::time::Instant);

impl Instant {
    pub fn now() -> Self {
        Self(match (current_executor(), current()) {
            (None, _) => tokio::time::Instant::now(),
            (Some(_), Some(member)) => member.now(),
            (Some(simulation), None) => simulation.now(),
        })
    }

    pub fn elapsed(&self) -> Duration {
        Self::now().0.saturating_duration_since(self.0)
    }
}

/// Wall-clock time since the Unix epoch. A simulation starts at a fixed date.
pub fn unix_time() -> Duration {
    match current_executor() {
        Some(simulation) => Duration::from_secs(1_750_000_000) + simulation.elapsed(),
        None => std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default(),
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0 + rhs)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, rhs: Duration) {
        self.0 += rhs;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0 - rhs)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, rhs: Duration) {
        self.0 -= rhs;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, rhs: Self) -> Duration {
        self.0 - rhs.0
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self::now()
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }

    fn elapsed(&self) -> Duration {
        Self::elapsed(self)
    }
}

pin_project! {
    /// A future that completes at a deadline.
    #[project = Waiting]
    pub enum Sleep {
        Tokio {
            #[pin]
            inner: tokio::time::Sleep,
        },
        Simulated {
            timer: Timer,
            member: Option<Arc<Context>>,
            until: Instant,
        },
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        match self.project() {
            Waiting::Tokio { inner } => inner.poll(cx),
            Waiting::Simulated { timer, member: None, .. } => timer.poll(cx.waker()),
            Waiting::Simulated { timer, member: Some(member), until } => {
                // The member's clock may have been adjusted meanwhile.
                if member.now() >= until.0 {
                    return Poll::Ready(());
                }
                timer.reset(member.reached_at(until.0));
                timer.poll(cx.waker())
            }
        }
    }
}

pub fn sleep_until(until: Instant) -> Sleep {
    let Some(simulation) = current_executor() else {
        return Sleep::Tokio { inner: tokio::time::sleep_until(until.0) };
    };
    let member = current();
    let at = member.as_ref().map_or(until.0, |member| member.reached_at(until.0));
    Sleep::Simulated { timer: Timer::at(simulation, at), member, until }
}

pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(Instant::now() + duration)
}

/// A timeout expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

pin_project! {
    /// A future with a deadline.
    pub struct Timeout<F> {
        #[pin]
        inner: F,
        #[pin]
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.inner.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        this.sleep.poll(cx).map(|()| Err(Elapsed))
    }
}

pub fn timeout<F: Future>(duration: Duration, inner: F) -> Timeout<F> {
    Timeout { inner, sleep: sleep(duration) }
}

pub fn timeout_at<F: Future>(deadline: Instant, inner: F) -> Timeout<F> {
    Timeout { inner, sleep: sleep_until(deadline) }
}

/// A simulation's true time, which is independent of the members' clocks.
pub mod true_time {
    use super::{Instant, Sleep, Timeout, current_executor};
    use crate::rt::executor::Timer;
    use std::future::Future;
    use std::time::Duration;

    pub fn now() -> Instant {
        Instant(current_executor().map_or_else(tokio::time::Instant::now, |simulation| simulation.now()))
    }

    pub fn sleep_until(until: Instant) -> Sleep {
        match current_executor() {
            None => Sleep::Tokio { inner: tokio::time::sleep_until(until.0) },
            Some(simulation) => Sleep::Simulated { timer: Timer::at(simulation, until.0), member: None, until },
        }
    }

    pub fn sleep(duration: Duration) -> Sleep {
        sleep_until(now() + duration)
    }

    pub fn timeout<F: Future>(duration: Duration, inner: F) -> Timeout<F> {
        Timeout { inner, sleep: sleep(duration) }
    }
}
