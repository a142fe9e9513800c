//! The public interface of the replicated store.

mod error;
mod health;
mod members;
mod store;

pub use error::StoreError;
pub use health::{Health, LeaderChange, Leadership, MemberStatus, StoreStatus};
pub use members::{ChangeError, ChangeOutcome, MAX_VOTERS, MemberChange, MemberInfo, Members};
pub use store::Store;
