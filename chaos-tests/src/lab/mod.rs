//! The test beds: a local cluster with breakable disks, links and clocks, API clients for it, and machines with sshd.

mod api;
mod claims;
mod clock;
mod clock_reading;
mod disks;
mod erased_logs;
mod https;
mod init_process;
mod rules;
mod shell;
pub(crate) mod ssh;
mod testbed;
mod uptime;

pub use api::{ApiResult, MasterClients, request};
pub use claims::{Claim, Claims, HostResource};
pub use clock::FakeClocks;
pub(crate) use clock::LINKAGE_ADVICE;
pub use clock_reading::ClockReading;
pub use disks::Disks;
pub use https::HttpsServer;
pub use rules::NetworkRules;
pub use shell::{run, try_run};
pub use testbed::Lab;
pub use uptime::uptime;
