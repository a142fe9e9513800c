//! The store quota: refuses growth before it exhausts the masters' disks or memory.
//!
//! Each master derives its [`Limits`] from its machine and publishes them in the state (`capacity`). Every write of the API
//! server passes [`QuotaStore`], which checks it before it is proposed (`admit`); applying the log is unaffected, so masters
//! without a quota can run beside those with one. On a tight disk, `throttle` also bounds the rate of writes.

mod admit;
mod capacity;
mod limits;
mod machine;
mod monitor;
mod release;
mod reserve;
mod space;
mod store;
mod tenants;
#[cfg(test)]
mod tests;
mod throttle;

pub use capacity::Usage;
pub use limits::Limits;
pub use machine::DiskSpace;
pub use monitor::Monitor;
pub use reserve::Reserve;
pub use store::QuotaStore;
