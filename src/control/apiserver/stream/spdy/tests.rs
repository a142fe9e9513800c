use super::dictionary::dictionary;
use super::headers::HeaderDecoder;
use super::{SpdyConnection, SpdyStream, open};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

/// Two header blocks as clients compress them; the second refers back to the first.
const BLOCKS: [&str; 2] = [FIRST, SECOND];
const FIRST: &str =
    "38eae3c6a7c202253a703a2b294a4dcc851625aca9a0808614cb45a024cc64610024398b209198094adc8c0600000000ffff";
const SECOND: &str = "c2aa15540a2512d209000000ffff";

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// A `SYN_STREAM` frame for stream 1.
fn open_first_stream() -> Vec<u8> {
    let block = bytes(FIRST);
    let head = [0x80, 3, 0, 1, 0, 0, 0, u8::try_from(block.len() + 10).unwrap(), 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];

    [&head[..], &block].concat()
}

#[test]
fn dictionary_has_the_expected_adler32() {
    let mut low = 1_u32;
    let mut high = 0_u32;
    for byte in dictionary() {
        low = (low + u32::from(byte)) % 65521;
        high = (high + low) % 65521;
    }
    assert_eq!(high << 16 | low, 0xe3c6_a7c2);
}

#[tokio::test]
async fn streams_are_opened_accepted_and_closed() {
    let mut reader = HeaderDecoder::new();
    for (block, kind) in BLOCKS.iter().zip(["error", "data"]) {
        let headers = reader.read(&bytes(block)).unwrap();
        assert_eq!((headers["streamtype"].as_str(), headers["port"].as_str()), (kind, "80"));
    }

    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let mut streams = open(server);
    client.write_all(&open_first_stream()).await.unwrap();
    client.write_all(&[0, 0, 0, 1, 1, 0, 0, 2, b'h', b'i']).await.unwrap();

    let mut stream = streams.accept().await.unwrap();
    assert_eq!(stream.header("streamtype"), "error");
    assert_eq!(stream.input.recv().await.unwrap(), "hi");
    assert!(stream.input.recv().await.is_none());

    assert!(stream.output.send(b"yes").await);
    stream.output.close().await;
    let mut reply = [0; 8 + 4 + 16];
    client.read_exact(&mut reply).await.unwrap();
    assert_eq!(reply[..4], [0x80, 3, 0, 2]);
    let mut data = [0; 8 + 3 + 8];
    client.read_exact(&mut data).await.unwrap();
    assert_eq!(data, [0, 0, 0, 1, 0, 0, 0, 3, b'y', b'e', b's', 0, 0, 0, 1, 1, 0, 0, 0]);
}

async fn connection_with_stream() -> (DuplexStream, SpdyConnection, SpdyStream) {
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let mut connection = open(server);

    client.write_all(&open_first_stream()).await.unwrap();
    let stream = connection.accept().await.unwrap();

    (client, connection, stream)
}

#[tokio::test]
async fn the_largest_data_frame_arrives() {
    const BYTES: usize = (1 << 24) - 1;

    let (mut client, _connection, mut stream) = connection_with_stream().await;
    let frame = [vec![0, 0, 0, 1, 1, 0xff, 0xff, 0xff], vec![7; BYTES]].concat();

    let receiving = async {
        let mut received = 0;
        while let Some(data) = stream.input.recv().await {
            received += data.len();
        }
        received
    };

    assert_eq!(tokio::join!(client.write_all(&frame), receiving).1, BYTES);
}

#[tokio::test]
async fn an_invalid_frame_is_known_by_the_time_that_input_ends() {
    let (mut client, connection, mut stream) = connection_with_stream().await;

    client.write_all(&[0x80, 3, 0, 1, 0, 0xff, 0xff, 0xff]).await.unwrap();

    assert!(stream.input.recv().await.is_none());
    assert!(connection.failure().check().is_err());
}

#[tokio::test]
async fn a_failed_connection_counts_for_its_tenant_while_the_client_keeps_it_open() {
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let (mut connection, permit) = crate::shares::in_tenant_stream(|| open(server));

    client.write_all(&[0x80, 3, 0, 1, 0, 0xff, 0xff, 0xff]).await.unwrap();
    assert!(connection.accept().await.is_none());
    drop(connection);
    client.read_to_end(&mut Vec::new()).await.unwrap();

    assert!(permit.upgrade().is_some());
}

#[tokio::test]
async fn a_reset_after_the_end_of_input_stops_the_output() {
    let (mut client, _connection, stream) = connection_with_stream().await;

    let fin = [0, 0, 0, 1, 1, 0, 0, 0];
    let reset = [0x80, 3, 0, 3, 0, 0, 0, 8, 0, 0, 0, 1, 0, 0, 0, 5];
    client.write_all(&[&fin[..], &reset].concat()).await.unwrap();

    stream.output.closed().await;
    assert!(!stream.output.send(b"unwanted").await);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_find_a_client_that_has_left_unread_input() {
    let (mut client, _connection, stream) = connection_with_stream().await;

    client.write_all(&[0, 0, 0, 1, 0, 0, 0, 1, b'x'].repeat(1000)).await.unwrap();
    drop(client);

    stream.output.closed().await;
    assert!(!stream.output.send(b"unwanted").await);
}
