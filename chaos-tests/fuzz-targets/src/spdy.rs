//! Fuzz target for the SPDY frames that clients send after an upgrade.

use futures::FutureExt as _;
use raftsman_apiserver::fuzzing::opens_spdy_stream;

/// Reads the input as a whole connection. Returns whether it opened a stream.
pub fn spdy(data: &[u8]) -> bool {
    // Reading from memory never blocks.
    opens_spdy_stream(data).now_or_never().unwrap()
}
