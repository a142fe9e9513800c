//! The content store: blobs by digest, references, and each layer unpacked once for overlayfs.
//!
//! Several agents of one machine may share a store: every write is a rename, and locks on files keep two from doing
//! the same work twice and a collection from taking what another one is just adding.

mod access;
mod aging;
mod archive;
mod collect;
mod download;
mod layout;
mod lookup;
pub(crate) mod merged;
mod model;
mod names;
mod own;
mod pull;
mod reference;
mod registry;
mod seal;
mod share;
mod store;
mod tar_reader;
mod unpack;
mod volume;
mod zstd;

pub use own::OWN_IMAGE;
pub(crate) use store::blocking;
pub use store::{ImageStore, ImageStoreConfig};

use crate::border::RuntimeError;

/// A disk or archive problem, worth another try or a look at the disk.
pub(crate) fn disk(what: impl std::fmt::Display) -> impl FnOnce(std::io::Error) -> RuntimeError {
    let what = what.to_string();
    move |error| RuntimeError::Transient(format!("{what}: {error}"))
}
