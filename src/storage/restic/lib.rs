//! Runs the `restic` program, version 0.14 or later, and serves it its repositories.
//!
//! restic never opens a directory or bucket itself. It speaks its REST protocol to a [`RestServer`] on loopback, whose
//! [`Backend`] decides what each request may do. It therefore needs no credentials, on a node or on a master.
//!
//! This crate knows nothing of volumes or storage. It uses the program because the alternative, `rustic_core`, reports
//! success for a snapshot that lacks an unreadable file.

mod process;
mod server;

pub use process::{Output, Process, ResticError, configure, locate};
pub use server::{Backend, RestServer};

/// The limit for one file of a repository. A pack has about 16 MiB, unless it holds the listing of a huge directory.
pub const MAX_FILE_BYTES: usize = 128 << 20;
/// The limit for a gRPC message that carries one file.
pub const MAX_MESSAGE_BYTES: usize = MAX_FILE_BYTES + (64 << 10);
/// The requests that one restic process makes at a time. Each keeps a file in memory.
pub const CONNECTIONS: usize = 4;

/// 256 random bits in hexadecimal.
pub fn random_secret() -> String {
    hex(&rand::random::<[u8; 32]>())
}

/// The name of a repository's file with this content.
pub fn file_id(content: &[u8]) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, content).as_ref())
}

/// Whether the text can be a [`file_id`].
pub fn is_file_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
