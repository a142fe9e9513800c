//! Compressed blocks on disk, and their retention.
