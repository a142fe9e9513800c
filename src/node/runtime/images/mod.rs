//! The image store: blobs by digest, references, and layers unpacked once for overlayfs.
//!
//! Several agents on one host may share a store. Every write is an atomic rename, and file locks prevent duplicate work
//! and keep garbage collection from deleting content that is being added.

mod access;
mod archive;
mod disk_share;
mod download;
mod fingerprint;
mod gc;
mod gc_policy;
mod hashing;
mod layout;
pub(crate) mod merged;
mod model;
mod pull;
mod reference;
mod registry;
mod resolver;
mod self_image;
mod share;
mod store;
mod tag;
pub mod tar_reader;
mod tenant_layers;
mod unpack;
mod volume;
mod zstd;

pub use self_image::SELF_IMAGE;
pub(crate) use store::blocking;
pub use store::{ImageStore, ImageStoreConfig};

use crate::interface::RuntimeError;

/// Maps an I/O error to [`RuntimeError::Io`].
pub(crate) fn io_error(context: impl std::fmt::Display) -> impl FnOnce(std::io::Error) -> RuntimeError {
    let context = context.to_string();
    move |cause| RuntimeError::Io { context, cause }
}
