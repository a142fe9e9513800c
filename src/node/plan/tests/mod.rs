mod admission;
mod extremes;
mod plan;
mod resize;
mod restart;
mod status;
