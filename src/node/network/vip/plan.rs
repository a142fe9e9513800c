//! Pure state machine that decides when a VIP is held, announced and released.

use std::time::Duration;

/// The kernel removes the address after this time unless it is renewed.
pub const ADDRESS_TTL: Duration = Duration::from_secs(2);
pub const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// How long a confirmation of ownership is valid. Together with [`ADDRESS_TTL`] it bounds the overlap with a successor,
/// apart from the kernel's own second of delay.
pub const CONFIRMATION_TTL: Duration = Duration::from_secs(1);
/// Interval of announcements after a takeover. The previous holder's kernel may still answer neighbours' requests, even
/// if its process is stopped.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(250);
/// Announce until that kernel has certainly dropped the address, including its possible second of delay.
const ANNOUNCE_PERIOD: Duration = CONFIRMATION_TTL.saturating_add(ADDRESS_TTL).saturating_add(Duration::from_secs(1));

/// The state machine's input. Times are relative to the process's own epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    pub now: Duration,
    /// This host should hold the address.
    pub is_owner: bool,
    /// When the request was sent whose response confirmed the ownership.
    pub confirmed_at: Option<Duration>,
}

/// Actions, executed in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VipAction {
    /// Add or renew the address.
    Hold,
    /// Announce it on the link.
    Announce,
    /// Remove it.
    Release,
}

/// This host's state for one VIP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Announcer {
    /// Start of the current uninterrupted hold.
    held_since: Option<Duration>,
    renewed_at: Duration,
    /// Number of announcements since `held_since`.
    announcements: u32,
    /// The address is known to be absent from this host.
    released: bool,
}

impl Announcer {
    pub fn next(&mut self, ownership: Ownership) -> Vec<VipAction> {
        let Ownership { now, is_owner, confirmed_at } = ownership;
        if !is_owner {
            self.held_since = None;
            return if std::mem::replace(&mut self.released, true) { Vec::new() } else { vec![VipAction::Release] };
        }

        let fresh = confirmed_at.is_some_and(|requested_at| now < requested_at + CONFIRMATION_TTL);
        if !fresh {
            // Without a fresh confirmation, let the address expire in the kernel.
            return Vec::new();
        }

        self.released = false;
        // After a gap in the renewals the address may have expired or been taken over.
        let since = match self.held_since.filter(|_| now < self.renewed_at + ADDRESS_TTL) {
            Some(since) => since,
            None => {
                self.announcements = 0;
                now
            }
        };
        self.held_since = Some(since);

        let mut actions = Vec::new();
        if since == now || now >= self.renewed_at + RENEW_INTERVAL {
            self.renewed_at = now;
            actions.push(VipAction::Hold);
        }

        if self.next_announcement(since).is_some_and(|at| now >= at) {
            while self.next_announcement(since).is_some_and(|at| now >= at) {
                self.announcements += 1;
            }
            actions.push(VipAction::Announce);
        }

        actions
    }

    /// When the next announcement is due.
    fn next_announcement(&self, since: Duration) -> Option<Duration> {
        let after = ANNOUNCE_INTERVAL * self.announcements;
        (after <= ANNOUNCE_PERIOD).then_some(since + after)
    }

    /// Records that an action failed, so that it is retried.
    pub fn on_failure(&mut self, action: VipAction) {
        match action {
            VipAction::Hold | VipAction::Announce => self.held_since = None,
            VipAction::Release => self.released = false,
        }
    }

    /// Whether this host has released the address.
    pub fn is_released(&self) -> bool {
        self.released
    }

    /// Time until the next action is due. `None` means only when the ownership changes.
    pub fn next_wakeup(&self, ownership: Ownership) -> Option<Duration> {
        if !ownership.is_owner {
            return (!self.released).then_some(RENEW_INTERVAL);
        }
        let Some(since) = self.held_since else { return Some(RENEW_INTERVAL / 5) };
        let renew = self.renewed_at + RENEW_INTERVAL;
        let next = self.next_announcement(since).map_or(renew, |at| renew.min(at));
        Some(next.saturating_sub(ownership.now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use VipAction::{Announce, Hold, Release};
    use raftsman_util::splitmix::SplitMix64;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn at(now: u64, is_owner: bool, confirmed_at: Option<u64>) -> Ownership {
        Ownership { now: ms(now), is_owner, confirmed_at: confirmed_at.map(ms) }
    }

    #[test]
    fn holds_and_releases_across_a_leader_term() {
        let mut announcer = Announcer::default();
        let table: [(Ownership, &[VipAction]); 13] = [
            // What an earlier process may have left is released first, once.
            (at(0, false, None), &[Release]),
            (at(10, false, None), &[]),
            // Elected, but not confirmed yet.
            (at(20, true, None), &[]),
            (at(30, true, Some(25)), &[Hold, Announce]),
            (at(279, true, Some(275)), &[]),
            (at(280, true, Some(275)), &[Announce]),
            (at(530, true, Some(525)), &[Hold, Announce]),
            // No quorum: not renewed.
            (at(1030, true, None), &[]),
            (at(1500, true, Some(1495)), &[Hold, Announce]),
            // A stale confirmation does not count.
            (at(3000, true, Some(1999)), &[]),
            // The address has expired, so announcements start over.
            (at(3600, true, Some(3590)), &[Hold, Announce]),
            (at(3650, false, None), &[Release]),
            (at(9999, false, None), &[]),
        ];

        for (ownership, actions) in table {
            assert_eq!(announcer.next(ownership), actions, "{ownership:?}");
        }
    }

    #[test]
    fn wakes_when_an_action_is_due() {
        let mut announcer = Announcer::default();
        let ownership = at(0, false, None);
        assert_eq!(announcer.next_wakeup(ownership), Some(RENEW_INTERVAL), "a release is due");
        announcer.next(ownership);
        assert_eq!(announcer.next_wakeup(ownership), None);

        let ownership = at(1000, true, Some(1000));
        announcer.next(ownership);
        assert_eq!(announcer.next_wakeup(ownership), Some(ms(250)));

        announcer.on_failure(Hold);
        assert_eq!(announcer.next(at(1100, true, Some(1100))), [Hold, Announce]);

        for now in (1200..9000).step_by(100) {
            announcer.next(at(now, true, Some(now)));
        }
        assert_eq!(announcer.next_wakeup(at(8950, true, None)), Some(ms(150)), "only renewals are left");

        announcer.next(at(9000, false, None));
        announcer.on_failure(Release);
        assert_eq!(announcer.next(at(9500, false, None)), [Release]);
    }

    /// The previous holder's kernel answers until it drops the address, whatever happened to its process.
    #[test]
    fn announces_until_previous_holder_has_expired() {
        let mut announcer = Announcer::default();
        let announcements: Vec<u64> =
            (0..10_000).filter(|now| announcer.next(at(*now, true, Some(*now))).contains(&Announce)).collect();
        assert!(announcements.windows(2).all(|pair| pair[1] - pair[0] == 250), "{announcements:?}");
        let longest = CONFIRMATION_TTL + ADDRESS_TTL + ms(1000);
        assert_eq!(announcements.last().map(|last| ms(*last)), Some(longest));
    }

    /// The kernel never holds the address longer than [`CONFIRMATION_TTL`] plus [`ADDRESS_TTL`] after the last moment
    /// with a quorum.
    #[test]
    fn never_renews_on_a_stale_confirmation() {
        let mut rng = SplitMix64::new(7);
        let mut random = |bound| rng.below(bound);

        let mut announcer = Announcer::default();
        let mut now = 0;
        for _ in 0..20_000 {
            now += random(900);
            let confirmed_at = (random(3) > 0).then(|| now.saturating_sub(random(2000)));
            let ownership = at(now, random(10) > 0, confirmed_at);
            if announcer.next(ownership).contains(&Hold) {
                assert!(
                    ownership.is_owner
                        && ownership.confirmed_at.is_some_and(|requested_at| ms(now) - requested_at < CONFIRMATION_TTL),
                    "{ownership:?}"
                );
            }
        }
    }
}
