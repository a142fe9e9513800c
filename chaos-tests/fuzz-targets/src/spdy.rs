//! Fuzz target for the SPDY frames that clients send after an upgrade.

#[path = "../../../src/apiserver/stream/spdy/dictionary.rs"]
mod dictionary;
#[path = "../../../src/apiserver/stream/spdy/frame.rs"]
mod frame;
#[path = "../../../src/apiserver/stream/spdy/headers.rs"]
mod headers;

use frame::Frame;
use futures::FutureExt as _;

/// Reads the input as a whole connection. Returns whether it opened a stream.
pub fn spdy(mut data: &[u8]) -> bool {
    let (mut headers, mut opened) = (headers::HeaderDecoder::new(), false);
    // Reading from memory never blocks.
    while let Ok(frame) = frame::read(&mut data).now_or_never().unwrap() {
        if let Frame::Open { block, .. } = frame {
            if headers.read(&block).is_err() {
                break;
            }
            opened = true;
        }
    }
    opened
}
