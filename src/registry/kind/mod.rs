//! Kinds: their names and scope, and the [`Strategy`] trait that each implements.

mod info;
mod intern;
mod skip_managed_fields;
mod strategy;
mod typed;
mod validation_cache;

pub use info::{Column, KindInfo, Subresource};
pub use intern::{intern, intern_all};
pub use skip_managed_fields::decoded;
pub use strategy::{Decoded, DeletionGrace, RequestTime, Schema, Strategy};
pub use typed::{Kind, Typed, typed};
pub(crate) use validation_cache::{CacheKey, validate_cached};
