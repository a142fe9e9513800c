//! A request whose body arrives slowly gives up its seat, which is shared, and counts only against its sender.

use crate::auth::UserInfo;
use crate::fairness::Seat;
use crate::shares::{self, Permit, Shares};
use bytes::Bytes;
use raftsman_apimachinery::status::Status;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub(super) const SEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// For a write. Outside tenants it keeps its seat, because nothing else limits the memory of such bodies.
pub(super) async fn read_for_write(
    reading: impl Future<Output = Result<Bytes, Status>>,
    seat: &mut Option<Seat>,
) -> Result<Bytes, Status> {
    read(reading, seat, || Ok(shares::current())).await
}

/// For a request that a tenant's users can make outside their namespace.
///
/// # Errors
/// 429 if the user is sending too many slow bodies.
pub(super) async fn read_for_user(
    reading: impl Future<Output = Result<Bytes, Status>>,
    seat: &mut Option<Seat>,
    shares: &Shares,
    user: &UserInfo,
) -> Result<Bytes, Status> {
    read(reading, seat, || shares.admit_slow_body(user).map(Some)).await
}

async fn read(
    reading: impl Future<Output = Result<Bytes, Status>>,
    seat: &mut Option<Seat>,
    acquire_permit: impl FnOnce() -> Result<Option<Arc<Permit>>, Status>,
) -> Result<Bytes, Status> {
    let mut reading = pin!(reading);
    if let Ok(result) = tokio::time::timeout(SEAT_TIMEOUT, reading.as_mut()).await {
        return result;
    }

    let permit = acquire_permit()?;
    if permit.is_some() {
        *seat = None;
    }

    reading.await
}
