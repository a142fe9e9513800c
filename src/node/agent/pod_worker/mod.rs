//! One task per pod: it observes the pod, executes what `plan` decides, and reports the status. Start at [`Worker`].

mod adopt;
mod containers;
mod context;
mod devices;
mod downward;
mod fencing;
mod handle;
mod images;
mod messages;
mod network;
mod observer;
mod probes;
mod report;
mod sandbox;
mod status_sender;
mod termination_record;
mod volumes;
mod worker;

pub use context::{MAX_CONCURRENT_RUNTIME_OPS, WorkerContext};
pub use messages::{DesiredPod, WorkerEvent};
pub use worker::Worker;
