//! Kinds: their names and scope, and the [`Strategy`] trait that each implements.

mod info;
mod intern;
pub(crate) mod server_metadata;
mod strategy;
mod typed;
mod validation_cache;

pub use info::{Column, KindInfo, Subresource};
pub use intern::{intern, intern_all};
pub use strategy::{ChangeCauses, Decoded, DeletionGrace, RequestTime, ScalePaths, Schema, Strategy};
pub use typed::{Kind, Typed};
pub(crate) use validation_cache::{CacheKey, validate_cached};
