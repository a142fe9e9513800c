//! The node's side of the rule in [`raftsman_api::fencing`]. Pure: time is passed in.

use raftsman_api::fencing::WitnessSet;
use raftsman_runtime::border::Promise;
use std::time::Duration;

/// Decides when the promise is extended, and when a new epoch begins.
#[derive(Debug, Clone)]
pub struct Keeper {
    promise: Promise,
    most: Duration,
    /// How far the promise rests on a leader's response alone.
    leader_until: Duration,
    /// What the last leader granted. Vouches last no longer, even if `most` was raised while no leader could learn of it.
    granted: Duration,
    witnesses: Option<WitnessSet>,
    thawed: bool,
}

impl Keeper {
    /// From the promise as an earlier agent left it. `most`: no promise holds for longer, whatever a leader says.
    pub fn new(promise: Promise, most: Duration) -> Self {
        Self { promise, most, leader_until: Duration::ZERO, granted: most, witnesses: None, thawed: false }
    }

    /// Takes over what an earlier agent recorded in this boot.
    #[must_use]
    pub fn resuming(self, witnesses: Option<WitnessSet>, thawed_epoch: Option<u32>) -> Self {
        Self { witnesses, thawed: thawed_epoch == Some(self.promise.epoch), ..self }
    }

    /// Takes over the last grant that an earlier agent recorded, if there is one.
    #[must_use]
    pub fn with_grant(self, granted: Option<Duration>) -> Self {
        Self { granted: granted.map_or(self.most, |granted| granted.min(self.most)), ..self }
    }

    /// How long a vouch lasts.
    pub fn granted(&self) -> Duration {
        self.granted
    }

    /// The current promise.
    pub fn promise(&self) -> Promise {
        self.promise
    }

    /// The set whose vouches count.
    pub fn witnesses(&self) -> Option<&WitnessSet> {
        self.witnesses.as_ref()
    }

    /// An administrator has suspended fencing, and no leader has responded since.
    pub fn is_thawed(&self) -> bool {
        self.thawed
    }

    /// Whether the promise is unbroken at `now`.
    pub fn holds(&self, now: Duration) -> bool {
        self.promise.admits(self.promise.epoch, now)
    }

    fn begin_epoch(&mut self, until: Duration) {
        self.promise = Promise { epoch: self.promise.epoch.wrapping_add(1).max(1), until };
    }

    /// A leader has answered a renewal that was sent at `sent`: it holds for `valid` from then on. `now` is read after the
    /// answer has arrived: if the promise held until it did, the leader gave nothing away.
    pub fn renewed(&mut self, sent: Duration, valid: Duration, now: Duration) -> Promise {
        let until = sent.saturating_add(valid.min(self.most));
        if until <= now {
            // It took too long to be worth anything.
            return self.promise;
        }
        if std::mem::take(&mut self.thawed) || !self.holds(now) {
            self.begin_epoch(until);
        }
        self.granted = valid.min(self.most);
        self.leader_until = self.leader_until.max(until);
        self.promise.until = self.promise.until.max(until);
        self.promise
    }

    /// `vouches` members of the set with id `set` granted a request sent at `sent`. They cannot mend a broken promise: the
    /// leader may have seen the break.
    pub fn vouched(&mut self, set: u64, vouches: usize, sent: Duration, now: Duration) {
        let quorum = self.witnesses.as_ref().is_some_and(|own| own.id == set && vouches >= own.vouches_needed());
        if quorum && self.holds(now) {
            self.promise.until = self.promise.until.max(sent.saturating_add(self.granted));
        }
    }

    /// Switches to another set, unless the promise may still rest on the present one, which the leader then stops asking.
    pub fn adopt(&mut self, witnesses: Option<WitnessSet>, now: Duration) {
        if self.holds(now) && self.promise.until <= self.leader_until {
            self.witnesses = witnesses;
        }
    }

    /// An administrator's order: begins an epoch that [`Self::extend_thaw`] keeps up until a leader responds.
    pub fn thaw(&mut self, now: Duration) {
        self.begin_epoch(now.saturating_add(self.most));
        self.thawed = true;
    }

    /// Extends a thawed promise without asking anybody.
    pub fn extend_thaw(&mut self, now: Duration) {
        if self.thawed {
            self.promise.until = now.saturating_add(self.most);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_answer_in_time_moves_it_on_and_a_late_one_begins_anew() {
        let mut keeper = Keeper::new(Promise::default(), seconds(30));
        for (sent, now, epoch, until) in [
            (100, 101, 1, 130),
            (102, 103, 1, 132),
            (101, 104, 1, 132), // Answers may overtake each other.
            (131, 132, 2, 161), // The old promise ended at 132.
            (131, 162, 2, 161), // Of no worth any more.
            (170, 171, 3, 200),
        ] {
            let promise = keeper.renewed(seconds(sent), seconds(60), seconds(now));
            assert_eq!(promise, Promise { epoch, until: seconds(until) }, "sent at {sent}, answered at {now}");
        }
    }

    #[test]
    fn a_deadline_that_is_raised_during_an_outage_does_not_lengthen_vouches() {
        let mut before = Keeper::new(Promise::default(), seconds(30));
        before.renewed(seconds(100), seconds(30), seconds(100));
        let set = WitnessSet { id: 1, members: Vec::new() };
        let mut keeper =
            Keeper::new(before.promise(), seconds(120)).resuming(Some(set), None).with_grant(Some(before.granted()));
        keeper.vouched(1, 0, seconds(110), seconds(110));
        assert_eq!(keeper.promise().until, seconds(140));
    }

    #[test]
    fn a_thaw_lasts_until_a_leader_responds_and_then_every_pod_needs_a_word() {
        let mut keeper = Keeper::new(Promise { epoch: 4, until: seconds(50) }, seconds(30));
        keeper.extend_thaw(seconds(100));
        assert!(!keeper.holds(seconds(100)));
        keeper.thaw(seconds(100));
        let mut keeper = Keeper::new(keeper.promise(), seconds(30)).resuming(None, Some(5));
        keeper.extend_thaw(seconds(120));
        assert_eq!(keeper.promise(), Promise { epoch: 5, until: seconds(150) });
        assert_eq!(keeper.renewed(seconds(121), seconds(30), seconds(122)).epoch, 6);
        keeper.extend_thaw(seconds(140));
        assert_eq!(keeper.promise().until, seconds(151));
    }
}
