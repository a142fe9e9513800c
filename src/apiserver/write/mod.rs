//! The write path: every change to an object goes through [`Api`], whatever its origin.
//!
//! A write is planned by a pure function of a [`WriteContext`] (decode, default, mutate, prepare, validate, stamp, and
//! build the transaction). It is then proposed, and planned again on a fresh view after a conflict. The first attempt
//! uses this master's local view; a result that a stale view could have caused (a rejection or a no-op) is checked
//! again on a linearizable one.
//!
//! The entry points are [`Api::create`], [`Api::modify`], [`Api::bind`], [`Api::delete`] and their siblings. Each takes
//! a [`Caller`], and most take a [`Target`].

mod api;
mod apply;
mod authorized;
mod batcher;
mod bind;
mod caller;
mod collection;
mod connect;
mod context;
mod convert;
mod create;
mod decode;
mod delete;
mod deletion;
mod encode;
mod errors;
mod evict;
mod integers;
mod key_locks;
mod managers;
mod options;
mod patch;
mod placement;
mod plan;
mod pod_compatibility;
mod reserve;
mod scale;
mod splice;
mod status;
mod stored_target;
mod target;
mod template;
mod update;

pub use api::Api;
pub use bind::Binding;
pub use caller::Caller;
pub use context::WriteContext;
pub(crate) use convert::convert;
pub(crate) use decode::served_json;
pub use delete::Deleted;
pub(crate) use errors::store_error;
pub(crate) use managers::{is_printable, validate_manager_name};
pub use options::{DeleteOptions, FieldValidation, Preconditions, Propagation, Warnings, WriteOptions};
pub use patch::PatchKind;
pub use plan::Effects;
pub(crate) use pod_compatibility::stored_controller;
pub(crate) use reserve::{reservation, status_update};
pub(crate) use scale::scale_of;
pub use target::Target;

#[cfg(test)]
mod fixture;

#[cfg(test)]
mod tests;
