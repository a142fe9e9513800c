mod admission;
mod extremes;
mod first_sync;
mod plan;
mod resize;
mod restart;
mod status;
mod termination;
