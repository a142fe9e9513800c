//! `raftsman chaos explore` finds planted weaknesses without a hint, and passes the repaired applications.
//!
//! Each step has a cluster of its own, so that a fault that one leaves behind cannot fail the next.

mod applications;
mod case;
mod objects;

use super::Step;
use applications::Version::{Repaired, Weak};
use applications::{address, etcd, fsync, placement, postgres, readiness, redis, replication, sample, timeout};
use case::{finds_and_replays, finds_nothing, passes_own_scenario};

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("fsync-weak", |c, _| finds_and_replays(c, &fsync(Weak))),
        ("fsync-repaired", |c, _| finds_nothing(c, &fsync(Repaired))),
        ("placement-weak", |c, _| finds_and_replays(c, &placement(Weak))),
        ("placement-repaired", |c, _| finds_nothing(c, &placement(Repaired))),
        ("timeout-weak", |c, _| finds_and_replays(c, &timeout(Weak))),
        ("timeout-repaired", |c, _| finds_nothing(c, &timeout(Repaired))),
        ("readiness-weak", |c, _| finds_and_replays(c, &readiness(Weak))),
        ("readiness-repaired", |c, _| finds_nothing(c, &readiness(Repaired))),
        ("address-weak", |c, _| finds_and_replays(c, &address(Weak))),
        ("address-repaired", |c, _| finds_nothing(c, &address(Repaired))),
        ("replication-weak", |c, _| finds_and_replays(c, &replication(Weak))),
        ("replication-repaired", |c, _| finds_nothing(c, &replication(Repaired))),
        ("postgres-weak", |c, _| finds_and_replays(c, &postgres(Weak))),
        ("postgres-repaired", |c, _| finds_nothing(c, &postgres(Repaired))),
        ("redis-weak", |c, _| finds_and_replays(c, &redis())),
        ("etcd", |c, _| finds_nothing(c, &etcd()?)),
        ("sample", |c, _| passes_own_scenario(c, &sample()?)),
    ]
}
