use super::*;
use std::io::ErrorKind;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

    (near, listener.accept().await.unwrap().0)
}

/// The outer ends of a relay through which a byte has passed.
async fn relayed() -> ([TcpStream; 2], JoinHandle<io::Result<u64>>) {
    let (mut client, from_client) = connection().await;
    let (to_server, mut server) = connection().await;
    let relay = tokio::spawn(splice_tcp(from_client, to_server));

    client.write_u8(0).await.unwrap();
    server.read_u8().await.unwrap();
    ([client, server], relay)
}

async fn read_to_end(mut stream: impl AsyncRead + Unpin) -> Result<Vec<u8>, ErrorKind> {
    let mut data = Vec::new();
    stream.read_to_end(&mut data).await.map_err(|error| error.kind())?;
    Ok(data)
}

#[tokio::test]
async fn a_reset_of_either_side_resets_the_other() {
    for broken_side in 0..2 {
        let (mut ends, relay) = relayed().await;
        ends.rotate_left(broken_side);
        let [broken, other] = ends;

        drop(Resettable::armed(broken));

        assert_eq!(read_to_end(other).await, Err(ErrorKind::ConnectionReset));
        assert!(relay.await.unwrap().is_err());
    }
}

#[tokio::test]
async fn a_relay_that_is_stopped_resets_both_sides() {
    let (ends, relay) = relayed().await;
    relay.abort();

    for end in ends {
        assert_eq!(read_to_end(end).await, Err(ErrorKind::ConnectionReset));
    }
}

#[tokio::test]
async fn data_outlasts_a_half_close_and_the_relay() {
    let ([mut client, mut server], relay) = relayed().await;
    client.shutdown().await.unwrap();
    assert_eq!(read_to_end(&mut server).await, Ok(Vec::new()));

    let reply = vec![7; 8 << 20];
    let replying = async {
        server.write_all(&reply).await.unwrap();
        drop(server);
    };
    let ((), received) = tokio::join!(replying, read_to_end(client));

    assert!(received.unwrap() == reply);
    assert_eq!(relay.await.unwrap().unwrap(), reply.len() as u64);
}

#[tokio::test]
async fn a_response_is_read_before_the_reset_that_follows_it() {
    let (client, mut server) = connection().await;
    server.write_all(b"too large").await.unwrap();
    drop(Resettable::armed(server));
    client.ready(tokio::io::Interest::ERROR).await.unwrap();

    let mut client = ReadFirst::new(client);
    client.write_all(b"upload").await.unwrap();

    let mut response = Vec::new();
    assert_eq!(client.read_to_end(&mut response).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(response, b"too large");
    assert!(client.write_all(b"upload").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn writes_are_not_discarded_for_ever() {
    let (client, server) = tokio::io::duplex(16);
    drop(server);

    let mut client = ReadFirst::new(client);
    client.write_all(b"upload").await.unwrap();

    tokio::time::advance(std::time::Duration::from_secs(3600)).await;
    assert_eq!(client.write_all(b"upload").await.unwrap_err().kind(), ErrorKind::BrokenPipe);
}
