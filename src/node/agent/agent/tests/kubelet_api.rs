//! The kubelet API and the Service proxy's ports of a running agent.

use super::{Fixture, free_port, pod, put_nodes};
use crate::testing::Received;
use raftsman_node_monitoring::kubelet_api::fakes::{Login, request};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn both_ports_serve_the_api_while_another_port_is_in_use() {
    let mut fixture = Fixture::new();
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api_port = free_port();
    let health_port = free_port();
    fixture.kubelet.port = Some(api_port);
    fixture.kubelet.enable_system_log_handler = Some(false);
    fixture.kubelet.proxy_healthz_port = Some(health_port);
    fixture.kubelet.proxy_metrics_bind_address = Some(taken.local_addr().unwrap());

    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    let is_listen_failure = |message: &Received| match message {
        Received::Event(reason, message) if reason == "ListenFailed" => Some(message.clone()),
        _ => None,
    };
    let event = fixture.wait_for(is_listen_failure).await;
    assert!(event.contains("kubelet.proxyMetricsBindAddress"), "{event}");

    master.put("pods", "default", "a", pod("a", json!({})));
    fixture.wait_for_phase("a", "Running").await;

    let pki = &fixture.pki;
    let admin = Login::Certificate(&fixture.pki, "system:masters");
    for port in [api_port, agent.port] {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let (_, pods) = request(pki, address, admin, "GET /pods").await.unwrap();
        assert_eq!(serde_json::from_str::<Value>(&pods).unwrap()["items"][0]["metadata"]["name"], "a");
        let (_, config) = request(pki, address, admin, "GET /configz").await.unwrap();
        assert_eq!(serde_json::from_str::<Value>(&config).unwrap()["kubeletconfig"]["port"], api_port);

        for (line, code) in [("GET /healthz", 200), ("GET /logs/", 405), ("GET /exec/default/a/c", 404)] {
            assert_eq!(request(pki, address, admin, line).await.unwrap().0, code, "{line}");
        }
    }

    let mut stream = TcpStream::connect(("127.0.0.1", health_port)).await.unwrap();
    stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("200 OK") && response.contains("lastUpdated"), "{response}");

    agent.stop().await;
}
