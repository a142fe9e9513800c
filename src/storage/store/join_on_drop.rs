//! Test helper that joins a thread, so that no database is open at process exit (RocksDB aborts otherwise).

use crate::rt::Worker;

/// Declare this after whatever keeps the thread alive.
pub(crate) struct JoinOnDrop(pub Option<Worker>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        let ended = self.0.take().is_none_or(Worker::join);
        assert!(std::thread::panicking() || ended, "the thread panicked");
    }
}
