//! The public interface of the replicated store.

mod error;
mod health;
mod interface;
mod members;

pub use error::StoreError;
pub use health::{Health, LeaderChange, Leadership, MemberStatus, StoreStatus};
pub use interface::Store;
pub use members::{ChangeError, ChangeOutcome, MAX_VOTERS, MemberChange, MemberInfo, Members};
