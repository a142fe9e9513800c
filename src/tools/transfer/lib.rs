//! Reads and writes the files of a volume as streams: tar archives, and the changes that make one tree equal another.
//!
//! `raftsman volume` runs this code in pods that mount the volume. It knows nothing of Kubernetes. Owners, modes,
//! modification times, hard and symbolic links, holes and extended attributes are kept; sockets are left out.
//!
//! Trees and streams are untrusted. Every file is reached from the open root, one name at a time, and no symbolic link is
//! ever followed.

pub mod archive;
mod attributes;
mod content;
mod destination;
mod entry;
pub mod sync;
#[cfg(test)]
mod tests;
mod walk;

pub use walk::{first_name, has_unreadable_lost_and_found};
