//! The replicated state machine: a versioned, immutable map, without I/O.
//!
//! This crate holds [`Key`], [`Object`], [`Txn`], [`State`] with its pure and deterministic [`State::apply`], the O(1)
//! snapshot [`View`], and the history that serves watches and exact-revision lists. It must not depend on Raft, disks,
//! clocks, randomness or Kubernetes kinds: anything that members could compute differently is computed before the
//! proposal and carried in the [`Txn`].
//!
//! It also defines the [`store::Store`] trait, so that its users need not depend on the `store` crate and RocksDB.
//! [`memory`] implements the trait for tests.

mod change;
mod compressor;
mod delta;
mod fields;
mod history;
mod index;
mod interner;
mod key;
pub mod level;
mod loader;
pub mod memory;
mod namespace_sizes;
mod object;
mod persistent;
mod sessions;
mod shared_bytes;
mod shared_str;
mod state;
pub mod store;
mod stored_json;
mod summary;
mod table;
mod txn;
mod typed_cache;
mod view;
mod word_tables;

pub use change::Change;
pub use fields::Fields;
pub use history::{Compacted, Retention};
pub use key::{Key, ObjectName, Resource};
pub use loader::Loader;
pub use object::{Body, BodyParts, Meta, Object, Owner};
pub use sessions::SessionRecord;
pub use shared_bytes::sharing;
pub use state::{Applied, State};
pub use table::Table;
pub use txn::{Compare, Op, Origin, Outcome, Txn};
pub use view::View;

#[cfg(test)]
mod tests;
