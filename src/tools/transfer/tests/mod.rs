//! These tests need root, to set owners.

mod archive;
mod sync;
mod trees;
