//! Progress lines, each with the time since the start.

use std::time::Instant;

#[derive(Debug, Clone, Copy)]
pub struct Progress(Instant);

impl Progress {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn report(self, subject: &str, message: &str) {
        raftsman_client::outln!("{:6.1} s  {subject}: {message}", self.0.elapsed().as_secs_f64());
    }
}

pub fn warn(message: &str) {
    eprintln!("Warning: {}", raftsman_client::output::escape(message));
}
