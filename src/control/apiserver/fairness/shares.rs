//! Concurrency limits of priority levels: nominal seats by share, and borrowing of unused seats.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/conc_alloc.go`.

/// The concurrency settings of a PriorityLevelConfiguration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Share {
    /// `nominalConcurrencyShares`.
    pub shares: u32,
    /// `lendablePercent`.
    pub lendable: u32,
    /// `borrowingLimitPercent`; `None` means unlimited.
    pub borrowing: Option<u32>,
}

/// The seat limits of a priority level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// The seats when every level needs its own.
    pub nominal: u32,
    /// The seats that are never lent.
    pub lower: u32,
    /// The most seats after borrowing.
    pub upper: u32,
}

fn percent_of(total: u32, percent: u32) -> u32 {
    let rounded = (u64::from(total) * u64::from(percent) + 50) / 100;
    u32::try_from(rounded).unwrap_or(u32::MAX)
}

/// Divides the server's seats by shares.
pub(super) fn divide(seats: u32, all: &[Share]) -> Vec<Limits> {
    let sum: u64 = all.iter().map(|share| u64::from(share.shares)).sum();
    let limits = |share: &Share| {
        // Rounded up, so that a small share gets one seat rather than none.
        let nominal = (u64::from(seats) * u64::from(share.shares)).div_ceil(sum.max(1));
        let nominal = u32::try_from(nominal).unwrap_or(u32::MAX);
        let borrowed = share.borrowing.map_or(seats, |percent| percent_of(nominal, percent));
        let lower = nominal.saturating_sub(percent_of(nominal, share.lendable));
        Limits { nominal, lower, upper: nominal.saturating_add(borrowed) }
    };
    all.iter().map(limits).collect()
}

/// The seats that a priority level should get, and their bounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct SeatTarget {
    pub lower: f64,
    pub upper: f64,
    pub target: f64,
}

/// Distributes `sum` seats so that each level gets the same proportion of its target, within its bounds.
pub(super) fn distribute(sum: f64, targets: &[SeatTarget]) -> Vec<f64> {
    let allocate = |proportion: f64| {
        // A level without demand still gets a little of what is left over.
        targets.iter().map(move |level| (proportion * level.target.max(0.001)).min(level.upper).max(level.lower))
    };

    let mut low = 0.0;
    let mut high = 1.0;
    while allocate(high).sum::<f64>() < sum && high < 1e12 {
        high *= 2.0;
    }

    for _ in 0..64 {
        let middle = (low + high) / 2.0;
        if allocate(middle).sum::<f64>() < sum { low = middle } else { high = middle }
    }

    allocate(high).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_are_divided_by_shares() {
        let share = |shares, lendable, borrowing| Share { shares, lendable, borrowing };
        let limits =
            divide(600, &[share(30, 33, None), share(10, 0, Some(0)), share(0, 50, None), share(5, 100, Some(50))]);
        let as_tuple = |limits: &Limits| (limits.nominal, limits.lower, limits.upper);
        let all: Vec<_> = limits.iter().map(as_tuple).collect();
        assert_eq!(all, [(400, 268, 1000), (134, 134, 134), (0, 0, 600), (67, 0, 101)]);
        assert_eq!(divide(600, &[Share::default()])[0].nominal, 0);
        let extreme = divide(u32::MAX, &[share(u32::MAX, 100, Some(u32::MAX)), share(u32::MAX, 0, None)]);
        assert_eq!(extreme[0].nominal, u32::MAX / 2 + 1);
    }

    #[test]
    fn idle_level_lends_to_busy_level() {
        let level = |lower, upper, target| SeatTarget { lower, upper, target };
        let allocate = |sum, targets: &[SeatTarget]| -> Vec<i64> {
            distribute(sum, targets).into_iter().map(|seats| (seats * 10.0).round() as i64).collect()
        };

        assert_eq!(allocate(100.0, &[level(10.0, 1000.0, 50.0), level(0.0, 1000.0, 50.0)]), [500, 500]);
        assert_eq!(allocate(100.0, &[level(10.0, 1000.0, 0.0), level(0.0, 1000.0, 500.0)]), [100, 900]);
        assert_eq!(allocate(100.0, &[level(10.0, 1000.0, 1.0), level(0.0, 30.0, 500.0)]), [700, 300]);
        assert_eq!(
            allocate(100.0, &[level(10.0, 20.0, 1.0), level(0.0, 30.0, 500.0)]),
            [200, 300],
            "both levels are at their upper limit"
        );
    }
}
