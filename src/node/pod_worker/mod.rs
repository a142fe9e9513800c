//! One task per pod: it observes the pod, executes what `plan` decides, and reports the status.

mod adopt;
mod context;
mod csi;
mod devices;
mod env_files;
mod execute;
mod grant;
mod hooks;
mod host_ports;
mod images;
mod probes;
mod report;
mod status_sender;
mod storage_limits;
mod termination;
mod tokens;
mod volume_fencing;
mod volume_setup;
mod worker;

pub use context::{MAX_CONCURRENT_RUNTIME_OPS, WorkerContext};
pub use worker::{DesiredPod, Worker, WorkerEvent};
