//! Client disconnects in exec and attach sessions: pending input is delivered, and the command keeps running.

use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::{StreamInput, StreamOutput};
use tokio::sync::mpsc;

/// Closes stdin and detaches, after all input that the client has sent.
pub(super) async fn detach(to_node: &mpsc::Sender<StreamInput>) {
    for input in [Input::StdinClosed(true), Input::Detach(true)] {
        // An error means that the command has ended.
        let _ = to_node.send(StreamInput { input: Some(input) }).await;
    }
}

/// Discards output until the node ends the stream, which confirms that it holds all input. Dropping the stream earlier would
/// cancel the input that is still on its way. A node that does not know `detach` ends it when the command exits.
pub(super) async fn discard(outputs: &mut tonic::Streaming<StreamOutput>) {
    while let Ok(Some(_)) = outputs.message().await {}
}
