//! Tests of requests that the API server forwards to nodes: logs, exec, attach, port forwarding, proxying and metrics.

use crate::http::client::{client, names};
use crate::http::test_server::{TestServer, start_server};
use crate::write::{Api, Binding, Caller, Target, WriteOptions};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use raftsman_proto::v1::agent_server::{Agent, AgentServer};
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{
    Chunk, ContainerUsage, ForwardInput, ListImagesRequest, ListImagesResponse, LogsRequest, PastUsage, PodRef,
    PodUsage, StatsRequest, StatsResponse, StreamInput, StreamOutput, Usage,
};
use raftsman_resources::kind::Subresource;
use serde_json::{Value, json};
use std::pin::Pin;
use tokio::net::TcpListener;
use tokio_stream::Stream;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_tungstenite::tungstenite::{Message, client::IntoClientRequest as _};

/// KiB that the command `much` prints.
const LARGE_OUTPUT_KIB: usize = 1500;

/// Bytes of stdin that the command `count` had received when its client detached.
static STDIN_BYTES: std::sync::LazyLock<tokio::sync::watch::Sender<Option<usize>>> =
    std::sync::LazyLock::new(|| tokio::sync::watch::Sender::new(None));

/// A log with this `tailLines` fails after its first chunk.
pub(super) const FAILING_TAIL_LINES: u64 = 13;

/// Ports that send an HTTP response and close; the second one is cut short.
const HTTP_PORTS: [(u32, &str); 2] = [
    (83, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\npart\r\n0\r\n\r\n"),
    (84, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\npart\r\n"),
];

/// Accepts an upgrade, and breaks at the next input.
pub(super) const BREAKING_PORT: u32 = 91;
/// A port that greets, reads nothing until [`SLOW_PORT_READS`] is notified, and then counts its input in [`SLOW_PORT_BYTES`].
const SLOW_PORT: u32 = 82;
static SLOW_PORT_READS: tokio::sync::Notify = tokio::sync::Notify::const_new();
static SLOW_PORT_BYTES: std::sync::LazyLock<tokio::sync::watch::Sender<Option<usize>>> =
    std::sync::LazyLock::new(|| tokio::sync::watch::Sender::new(None));

/// A fake node agent that echoes requests and reports constant usage.
struct EchoAgent(StatsResponse);

type Outputs = Pin<Box<dyn Stream<Item = Result<StreamOutput, tonic::Status>> + Send>>;
type Chunks = Pin<Box<dyn Stream<Item = Result<Chunk, tonic::Status>> + Send>>;

fn output(output: Output) -> Result<StreamOutput, tonic::Status> {
    Ok(StreamOutput { output: Some(output) })
}

#[tonic::async_trait]
impl Agent for EchoAgent {
    type LogsStream = Chunks;
    type ExecStream = Outputs;
    type AttachStream = Outputs;
    type PortForwardStream = Chunks;

    async fn fault(
        &self,
        request: tonic::Request<raftsman_proto::v1::PodFaultRequest>,
    ) -> Result<tonic::Response<raftsman_proto::v1::Chunk>, tonic::Status> {
        Ok(tonic::Response::new(raftsman_proto::v1::Chunk { data: request.into_inner().json }))
    }

    async fn logs(&self, request: tonic::Request<LogsRequest>) -> Result<tonic::Response<Chunks>, tonic::Status> {
        let request = request.into_inner();
        if request.previous {
            return Err(tonic::Status::not_found("container c of pod some-uid"));
        }
        if request.tail_lines == Some(FAILING_TAIL_LINES) {
            let chunks = [Ok(Chunk { data: "part".into() }), Err(tonic::Status::internal("read error"))];
            return Ok(tonic::Response::new(Box::pin(tokio_stream::iter(chunks))));
        }
        let lines = [format!("{}\n", request.container), format!("{:?}\n", request.tail_lines)];
        let chunks = lines.map(|line| Ok(Chunk { data: line.into() }));
        Ok(tonic::Response::new(Box::pin(tokio_stream::iter(chunks))))
    }

    async fn exec(
        &self,
        request: tonic::Request<tonic::Streaming<StreamInput>>,
    ) -> Result<tonic::Response<Outputs>, tonic::Status> {
        let mut inputs = request.into_inner();
        let Some(Input::Start(start)) = inputs.message().await?.and_then(|first| first.input) else {
            return Err(tonic::Status::invalid_argument("no start"));
        };

        let (sender, receiver) = tokio::sync::mpsc::channel(8);
        tokio::spawn(async move {
            if start.command == ["count"] {
                let mut count = 0;
                while let Ok(Some(StreamInput { input: Some(Input::Stdin(data)) })) = inputs.message().await {
                    count += data.len();
                }
                let detached =
                    matches!(inputs.message().await, Ok(Some(StreamInput { input: Some(Input::Detach(true)) })));
                STDIN_BYTES.send_replace(Some(if detached && !sender.is_closed() { count } else { 0 }));
                return;
            }

            if start.command == ["much"] {
                // Ignores stdin, writes a large output and exits.
                for _ in 0..LARGE_OUTPUT_KIB {
                    let _ = sender.send(output(Output::Stdout(vec![b'x'; 1024].into()))).await;
                }
                let _ = sender.send(output(Output::ExitCode(0))).await;
                return;
            }

            let _ = sender.send(output(Output::Stdout(start.command.join(" ").into()))).await;
            while let Ok(Some(message)) = inputs.message().await {
                match message.input {
                    Some(Input::Stdin(data)) => {
                        let _ = sender.send(output(Output::Stderr(data))).await;
                    }
                    Some(Input::StdinClosed(_)) => break,
                    _ => {}
                }
            }
            let _ = sender.send(output(Output::ExitCode(3))).await;
        });

        Ok(tonic::Response::new(Box::pin(tokio_stream::wrappers::ReceiverStream::new(receiver))))
    }

    async fn attach(
        &self,
        request: tonic::Request<tonic::Streaming<StreamInput>>,
    ) -> Result<tonic::Response<Outputs>, tonic::Status> {
        drop(request);
        let stdout = output(Output::Stdout(Bytes::from_static(b"seen")));
        Ok(tonic::Response::new(Box::pin(tokio_stream::iter([stdout]))))
    }

    async fn port_forward(
        &self,
        request: tonic::Request<tonic::Streaming<ForwardInput>>,
    ) -> Result<tonic::Response<Chunks>, tonic::Status> {
        let mut inputs = request.into_inner();
        let ForwardInput { port, pod_ip_only, .. } = inputs.message().await?.unwrap_or_default();

        if let Some((_, response)) = HTTP_PORTS.into_iter().find(|(http_port, _)| *http_port == port) {
            let respond = async move { inputs.message().await.map(|_| Chunk { data: Bytes::from(response) }) };
            return Ok(tonic::Response::new(Box::pin(futures::stream::once(respond))));
        }

        if port == BREAKING_PORT {
            let head = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n";
            let replies = [Ok(Chunk { data: Bytes::from(head) }), Err(tonic::Status::unavailable("reset"))];
            let chunks = inputs.zip(futures::stream::iter(replies)).map(|(_, reply)| reply);
            return Ok(tonic::Response::new(Box::pin(chunks)));
        }

        if port == SLOW_PORT {
            let count = async move {
                SLOW_PORT_READS.notified().await;
                let mut count = 0;
                while let Ok(Some(input)) = inputs.message().await {
                    count += input.data.len();
                }
                SLOW_PORT_BYTES.send_replace(Some(count));
                Chunk::default()
            };

            let greeting = futures::stream::iter([Chunk { data: Bytes::from_static(b"hello") }]);
            let chunks = greeting.chain(futures::stream::once(count)).map(Ok::<Chunk, tonic::Status>);
            return Ok(tonic::Response::new(Box::pin(chunks)));
        }

        if port != 80 {
            let address = if pod_ip_only { "the pod IP" } else { "loopback" };
            return Err(tonic::Status::unavailable(format!("connection refused on {address}")));
        }

        // Echoes one chunk and closes.
        let echo = async move {
            let data = inputs.message().await?.map_or_else(Bytes::new, |second| second.data);
            Ok(Chunk { data })
        };
        Ok(tonic::Response::new(Box::pin(futures::stream::once(echo))))
    }

    async fn list_images(
        &self,
        _request: tonic::Request<ListImagesRequest>,
    ) -> Result<tonic::Response<ListImagesResponse>, tonic::Status> {
        Err(tonic::Status::unimplemented("not here"))
    }

    async fn stats(
        &self,
        request: tonic::Request<StatsRequest>,
    ) -> Result<tonic::Response<StatsResponse>, tonic::Status> {
        let past = match request.into_inner().past_of {
            Some(uid) => vec![PastUsage { time_ms: 60_000, cpu_rate: 1_000_000, memory: uid.len() as u64 }],
            None => Vec::new(),
        };
        Ok(tonic::Response::new(StatsResponse { past, ..self.0.clone() }))
    }
}

/// Creates the node `n1`, backed by an [`EchoAgent`], and the pod `p` running on it.
pub(super) async fn pod_on_echo(api: &Api) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node(api, "n1", listener.local_addr().unwrap().port()).await;
    let uid = pod(api, "p", "n1").await;

    let used = Some(Usage { cpu_total: 9_000_000, cpu_rate: 1_234_567, memory: 12_345 * 1024 });
    let pods = vec![PodUsage {
        pod: Some(PodRef { uid, ..PodRef::default() }),
        usage: used,
        containers: vec![ContainerUsage { name: "c".to_owned(), usage: used }],
    }];
    let echo = EchoAgent(StatsResponse { time_ms: 1_000, window_ms: 15_000, node: used, pods, past: Vec::new() });

    tokio::spawn(
        tonic::transport::Server::builder()
            .add_service(AgentServer::new(echo))
            .serve_with_incoming(TcpListenerStream::new(listener)),
    );
}

fn target(plural: &str, namespace: &str, name: &str) -> Target {
    Target::named("", "v1", plural, namespace, name).unwrap()
}

/// Creates a node whose agent endpoint is `port`.
pub(super) async fn node(api: &Api, name: &str, port: u16) {
    let caller = Caller::system("system:test", "test");
    let node = json!({ "metadata": { "name": name, "labels": { "name": name } } });
    api.create(&caller, &target("nodes", "", ""), node, &WriteOptions::default()).await.unwrap();
    let address = |old: &Value| {
        let mut new = old.clone();
        new["status"]["addresses"] = json!([{ "type": "InternalIP", "address": "127.0.0.1" }]);
        new["status"]["daemonEndpoints"] = json!({ "kubeletEndpoint": { "Port": port } });
        Some(new)
    };
    api.modify(&caller, &target("nodes", "", name).with_subresource(Subresource::Status), address).await.unwrap();
}

/// Creates a running pod on `node` and returns its UID.
async fn pod(api: &Api, name: &str, node: &str) -> String {
    let caller = Caller::system("system:test", "test");
    let options = WriteOptions::default();
    let pod = json!({ "metadata": { "name": name }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let created = api.create(&caller, &target("pods", "default", ""), pod, &options).await.unwrap();
    api.bind(&caller, "default", name, &Binding::to(node), &options).await.unwrap();

    let set_running = |old: &Value| {
        let mut new = old.clone();
        new["status"]["phase"] = "Running".into();
        new["status"]["podIP"] = "10.244.0.2".into();
        Some(new)
    };
    api.modify(&caller, &target("pods", "default", name).with_subresource(Subresource::Status), set_running)
        .await
        .unwrap();

    created.meta.uid.to_string()
}

pub(super) async fn closed_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port()
}

#[tokio::test]
async fn node_pods_are_listed_at_the_kubelet_path() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    pod(&c.handler.api, "q", "n2").await;
    for node in ["n1", "n1:10250"] {
        let list = c.get(&format!("/api/v1/nodes/{node}/proxy/pods")).await;
        assert_eq!((list["kind"].as_str(), names(&list)), (Some("PodList"), vec!["p"]));
    }
}

#[tokio::test]
async fn metrics_api_reports_usage_of_reachable_nodes() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    node(&c.handler.api, "n2", closed_port().await).await;
    pod(&c.handler.api, "q", "n2").await;

    let group = c.get("/apis/metrics.k8s.io").await;
    assert_eq!(group["versions"][0]["groupVersion"], "metrics.k8s.io/v1beta1");

    let nodes = c.get("/apis/metrics.k8s.io/v1beta1/nodes").await;
    assert_eq!((nodes["kind"].as_str(), names(&nodes)), (Some("NodeMetricsList"), vec!["n1"]));
    assert_eq!(nodes["items"][0]["usage"], json!({ "cpu": "1234567n", "memory": "12345Ki" }));

    let namespaced = "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods";
    for (path, expected) in [
        ("/apis/metrics.k8s.io/v1beta1/pods", vec!["p"]),
        (namespaced, vec!["p"]),
        ("/apis/metrics.k8s.io/v1beta1/namespaces/kube-system/pods", vec![]),
        ("/apis/metrics.k8s.io/v1beta1/nodes?labelSelector=name%3Dn1", vec!["n1"]),
        ("/apis/metrics.k8s.io/v1beta1/nodes?labelSelector=name%3Dn2", vec![]),
        ("/apis/metrics.k8s.io/v1beta1/pods?fieldSelector=metadata.name%3Dq", vec![]),
    ] {
        assert_eq!(names(&c.get(path).await), expected, "{path}");
    }

    let pod = c.get(&format!("{namespaced}/p")).await;
    assert_eq!(
        (pod["kind"].as_str(), pod["apiVersion"].as_str()),
        (Some("PodMetrics"), Some("metrics.k8s.io/v1beta1"))
    );
    assert_eq!((pod["window"].as_str(), pod["containers"][0]["name"].as_str()), (Some("15s"), Some("c")));
    assert_eq!(pod["past"], Value::Null);

    let past = json!([{ "timestamp": "1970-01-01T00:01:00Z", "cpu": "1m", "memory": "36" }]);
    assert_eq!(c.get(&format!("{namespaced}/p?past=true")).await["past"], past, "history is looked up by pod UID");
    assert_eq!(c.get("/apis/metrics.k8s.io/v1beta1/nodes/n1?past=true").await["past"][0]["memory"], "0");

    for (path, message) in [("q", "podmetrics.metrics.k8s.io \"q\" not found"), ("none", "pods \"none\" not found")] {
        let response = c.send("GET", &format!("{namespaced}/{path}"), &[], "").await;
        assert_eq!((response.code, response.json()["message"].as_str()), (404, Some(message)));
    }
    for (method, path, code) in [("DELETE", "nodes/n1", 405), ("GET", "nodes?watch=1", 405), ("GET", "secrets", 404)] {
        let response = c.send(method, &format!("/apis/metrics.k8s.io/v1beta1/{path}"), &[], "").await;
        assert_eq!(response.code, code, "{method} {path}");
    }
}

#[tokio::test]
async fn logs_come_from_the_pods_node() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let io = TokioIo::new(server.connect(server.admin(), b"http/1.1").await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection);

    let path = "/api/v1/namespaces/default/pods/p/log?tailLines=7";
    let request = Request::builder().uri(path).header("host", "x").body(Empty::<Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "c\nSome(7)\n");

    let (code, body) = server.get(server.admin(), b"h2", "/api/v1/namespaces/default/pods/p/log?previous=1").await;
    assert_eq!(
        (code, body["message"].as_str()),
        (400, Some("previous terminated container \"c\" in pod \"p\" not found"))
    );
}

#[tokio::test]
async fn a_log_that_fails_on_the_node_does_not_look_complete() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    let path = format!("/api/v1/namespaces/default/pods/p/log?tailLines={FAILING_TAIL_LINES}");
    let response = c.open("GET", &path, &[], "").await;
    assert_eq!(response.status(), 200);
    assert!(response.into_body().collect().await.is_err());
}

#[tokio::test]
async fn exec_carries_channels_both_ways() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = "/api/v1/namespaces/default/pods/p/exec?command=echo&command=hi&stdin=1&stdout=1&stderr=1";
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "v5.channel.k8s.io, v4.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, response) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    assert_eq!(response.headers()["sec-websocket-protocol"], "v5.channel.k8s.io");

    socket.send(Message::Binary(Bytes::from_static(b"\0typed"))).await.unwrap();
    socket.send(Message::Binary(Bytes::from_static(b"\xff\0"))).await.unwrap();

    let mut got = Vec::new();
    while let Some(Ok(message)) = socket.next().await {
        if let Message::Binary(bytes) = message {
            got.push(bytes);
        }
    }

    assert_eq!(got[..3], [&b"\x01"[..], b"\x01echo hi", b"\x02typed"]);
    let status: Value = serde_json::from_slice(&got[3][1..]).unwrap();
    assert_eq!((got[3][0], status["reason"].as_str()), (3, Some("NonZeroExitCode")));
    assert_eq!(status["details"]["causes"][0]["message"], "3");
}

#[tokio::test]
async fn exec_delivers_all_input_of_a_client_that_closes_at_once() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = "/api/v1/namespaces/default/pods/p/exec?command=count&stdin=1&stdout=1";
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "v4.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();

    for _ in 0..64 {
        socket.send(Message::Binary(vec![0; 1 + (64 << 10)].into())).await.unwrap();
    }
    socket.close(None).await.unwrap();

    assert_eq!(*STDIN_BYTES.subscribe().wait_for(Option::is_some).await.unwrap(), Some(4 << 20));
}

/// Reads a WebSocket until it closes. Returns the negotiated subprotocol and all messages except pings.
async fn read_websocket(server: &TestServer, path: &str, protocols: &str) -> (String, Vec<Message>) {
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    if !protocols.is_empty() {
        request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
    }
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (socket, response) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    let chosen = response.headers().get("sec-websocket-protocol").map_or("", |chosen| chosen.to_str().unwrap());
    let messages = socket.map(|message| message.unwrap()).take_while(|message| std::future::ready(!message.is_close()));
    (chosen.to_owned(), messages.filter(|message| std::future::ready(!message.is_ping())).collect().await)
}

#[tokio::test]
async fn exec_supports_older_subprotocols() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;
    let path = "/api/v1/namespaces/default/pods/p/exec?command=much&stdout=1";
    let silent = "/api/v1/namespaces/default/pods/p/exec?command=much&stderr=1";

    for (protocol, first) in [("channel.k8s.io", Message::Binary("\x01".into())), ("", Message::Binary("\x01".into()))]
    {
        let (chosen, messages) = read_websocket(&server, path, protocol).await;
        assert_eq!((chosen.as_str(), &messages[0]), (protocol, &first));
        // These subprotocols send no status on success.
        assert_eq!(messages.last().unwrap().len(), 1025, "{protocol}");
    }

    let (chosen, messages) = read_websocket(&server, silent, "base64.channel.k8s.io, channel.k8s.io").await;
    assert_eq!((chosen.as_str(), &messages[0]), ("base64.channel.k8s.io", &Message::Text("2".into())));
}

#[tokio::test]
async fn ports_are_forwarded_by_plain_channels() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = "/api/v1/namespaces/default/pods/p/portforward?ports=80,81";
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    // The subprotocols that the JavaScript client offers.
    request.headers_mut().insert("sec-websocket-protocol", "v5.channel.k8s.io, v4.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, response) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    assert_eq!(response.headers()["sec-websocket-protocol"], "v4.channel.k8s.io");

    socket.send(Message::Binary(Bytes::from_static(b"\0typed"))).await.unwrap();
    let mut channels = vec![Vec::new(); 4];
    while let Some(Ok(message)) = socket.next().await {
        if let Message::Binary(bytes) = message {
            channels[usize::from(bytes[0])].extend_from_slice(&bytes[1..]);
        }
    }

    assert_eq!(channels[..3], [&b"\x50\0typed"[..], b"\x50\0", b"\x51\0"]);
    let error = String::from_utf8_lossy(&channels[3][2..]);
    assert!(
        error.starts_with("error forwarding port 81 to pod p: ") && error.contains("connection refused on loopback"),
        "{error}"
    );
}

#[tokio::test]
async fn port_forward_delivers_all_input_of_a_client_that_closes_at_once() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = format!("/api/v1/namespaces/default/pods/p/portforward?ports={SLOW_PORT}");
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "v4.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    while !socket.next().await.unwrap().unwrap().into_data().ends_with(b"hello") {}

    // More bytes than the connection to the node buffers, in fewer messages than the server queues.
    for _ in 0..32 {
        socket.send(Message::Binary(vec![0; 1 + (256 << 10)].into())).await.unwrap();
    }
    socket.close(None).await.unwrap();
    while let Some(Ok(_)) = socket.next().await {}

    SLOW_PORT_READS.notify_one();
    assert_eq!(*SLOW_PORT_BYTES.subscribe().wait_for(Option::is_some).await.unwrap(), Some(8 << 20));
}

#[tokio::test]
async fn truncated_proxy_response_fails_the_body() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    for (port, expected) in [(83, Some("part")), (84, None)] {
        let response = c.open("GET", &format!("/api/v1/namespaces/default/pods/p:{port}/proxy/"), &[], "").await;
        assert_eq!(response.status(), 200);
        let body = response.into_body().collect().await.ok().map(|body| body.to_bytes());
        assert_eq!(body, expected.map(Bytes::from), "{port}");
    }
}

#[tokio::test]
async fn the_proxy_asks_the_node_for_the_pod_ip_only() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    let status = c.send("GET", "/api/v1/namespaces/default/pods/p:81/proxy/", &[], "").await.json();
    assert!(status["message"].as_str().unwrap().ends_with("connection refused on the pod IP"), "{status}");

    // Webhooks and APIServices.
    let named = crate::dialer::TargetRef { plural: "pods", namespace: "default", name: "p:81" };
    assert!(crate::dialer::DialTarget::resolve(&c.handler.api.store().view(), 0, &named).unwrap().pod_ip_only);
}

#[tokio::test]
async fn watches_come_over_websockets_with_a_message_for_each_event() {
    let server = start_server().await;
    let (_, messages) = read_websocket(&server, "/api/v1/namespaces?watch=1&timeoutSeconds=1", "").await;
    let event = |message: &Message| serde_json::from_str::<Value>(message.to_text().unwrap()).unwrap();
    let names: Vec<Value> =
        messages.iter().map(|message| event(message)["object"]["metadata"]["name"].take()).collect();
    assert_eq!(names, ["default", "kube-node-lease", "kube-public", "kube-system"]);
    assert!(messages.iter().all(Message::is_text));

    let mut request = format!("wss://{}/api/v1/namespaces?watch=1", server.address).into_client_request().unwrap();
    request.headers_mut().insert("accept", raftsman_resources::protobuf::CONTENT_TYPE.parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().into_data().starts_with(b"\x0a\x05ADDED"));
}

#[tokio::test]
async fn logs_come_over_websockets() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;
    let path = "/api/v1/namespaces/default/pods/p/log?tailLines=7";
    let (chosen, messages) = read_websocket(&server, path, "binary.k8s.io").await;
    assert_eq!(chosen, "binary.k8s.io");
    assert_eq!(messages, ["", "c\n", "Some(7)\n"].map(|text| Message::Binary(text.into())));
    let (_, messages) = read_websocket(&server, path, "base64.binary.k8s.io").await;
    assert_eq!(messages, ["", "Ywo=", "U29tZSg3KQo="].map(|text| Message::Text(text.into())));
}

#[tokio::test]
async fn rejected_exec_reports_pod_errors_first() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;
    let spdy = [("upgrade", "SPDY/3.1"), ("connection", "upgrade")];

    for (path, code, expected) in [
        ("none/exec?command=x&stdout=1", 404, "pods \"none\" not found"),
        ("p/exec?command=x&stdout=1&container=none", 400, "container none is not valid for pod p"),
        ("p/exec?command=x&stdout=1", 400, "you must send an upgrade to websocket or SPDY/3.1 over HTTP/1.1"),
        ("none/fault", 404, "pods \"none\" not found"),
        ("p/fault?dryRun=All", 400, "does not support dryRun"),
        ("none/portforward", 404, "pods \"none\" not found"),
    ] {
        let response = c.send("POST", &format!("/api/v1/namespaces/default/pods/{path}"), &spdy, "").await;
        let message = response.json()["message"].as_str().unwrap().to_owned();
        assert!(response.code == code && message.contains(expected), "{path}: {} {message}", response.code);
    }
}

#[tokio::test]
async fn exec_delivers_all_output_despite_unread_input() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = "/api/v1/namespaces/default/pods/p/exec?command=much&stdin=1&stdout=1";
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "v5.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    let (mut sink, mut source) = socket.split();

    let writer = tokio::spawn(async move {
        let chunk = Bytes::from(vec![0; 16 * 1024]);
        for _ in 0..256 {
            if sink.send(Message::Binary(chunk.clone())).await.is_err() {
                break;
            }
        }
    });

    let mut printed = 0;
    let mut status = None;
    loop {
        match source.next().await.unwrap().unwrap() {
            Message::Binary(bytes) if bytes[0] == 1 => printed += bytes.len() - 1,
            Message::Binary(bytes) => status = Some(serde_json::from_slice::<Value>(&bytes[1..]).unwrap()),
            Message::Close(_) => break,
            _ => {}
        }
    }

    assert_eq!(printed, LARGE_OUTPUT_KIB * 1024);
    assert_eq!(status.unwrap()["status"], "Success");
    writer.await.unwrap();
}

#[tokio::test]
async fn attach_reports_success_when_the_container_exits() {
    let server = start_server().await;
    pod_on_echo(&server.api).await;

    let path = "/api/v1/namespaces/default/pods/p/attach?stdout=1";
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "v5.channel.k8s.io".parse().unwrap());
    let stream = server.connect(server.admin(), b"http/1.1").await;
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();

    let mut got = Vec::new();
    while let Some(Ok(message)) = socket.next().await {
        got.push(message);
    }

    let Some(Message::Close(Some(close))) = got.pop() else { panic!("{got:?}") };
    assert_eq!(u16::from(close.code), 1000);
    let Some(Message::Binary(last)) = got.pop() else { panic!("{got:?}") };
    let status: Value = serde_json::from_slice(&last[1..]).unwrap();
    assert_eq!((last[0], status["status"].as_str()), (3, Some("Success")));
}

#[tokio::test]
async fn proxied_responses_are_sandboxed() {
    let c = client().await;
    pod_on_echo(&c.handler.api).await;

    let response = c.open("GET", "/api/v1/namespaces/default/pods/p:83/proxy/", &[], "").await;

    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("sandbox ") && !policy.contains("allow-same-origin"), "{policy}");
}
