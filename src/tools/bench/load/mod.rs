//! Load generators and their measurements.

mod background;
mod closed;
mod fanout;
mod keys;
mod measurement;
mod values;

pub(crate) use background::BackgroundWriters;
pub(crate) use closed::{Until, Worker, closed_loop};
pub(crate) use fanout::{FanOut, fan_out};
pub(crate) use keys::{Load, Operation, run_key_load};
pub(crate) use measurement::Measurement;
pub(crate) use values::{KEYS_PER_CLIENT, fill, key, value};
