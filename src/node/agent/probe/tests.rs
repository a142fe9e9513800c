//! Tests for probe thresholds, targets and execution against a local listener.

use super::check::{HookOutcome, check as ask, run_hook};
use super::{
    Health, ProbeKind, ProbeResult, ProbeSettings, ProbeTarget, ProbeTasks, Prober, ResultCounter, resolve_target,
};
use crate::testing::FakePods;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn parameters(probe: Value) -> ProbeSettings {
    ProbeSettings::from_probe(&serde_json::from_value(probe).unwrap())
}

fn results_of(parameters: &ProbeSettings, results: &str) -> String {
    let mut tally = ResultCounter::default();
    let verdict = |result: char| {
        let outcome = if result == '+' { ProbeResult::Success } else { ProbeResult::Failure(String::new()) };
        match tally.record(&outcome, parameters) {
            Some(Health::Healthy) => 'G',
            Some(Health::Unhealthy) => 'B',
            None => '.',
        }
    };
    results.chars().map(verdict).collect()
}

#[test]
fn thresholds_count_consecutive_results() {
    let defaults = parameters(json!({}));
    assert_eq!(
        (defaults.period.as_secs(), defaults.timeout.as_secs(), defaults.success_threshold, defaults.failure_threshold),
        (10, 1, 1, 3)
    );
    assert_eq!(results_of(&defaults, "--+---+-"), "..G..BG.");
    let strict = parameters(json!({"successThreshold": 2, "failureThreshold": 1, "periodSeconds": 0}));
    assert_eq!(strict.period.as_secs(), 10);
    assert_eq!(results_of(&strict, "+-++-"), ".B.GB");
}

#[test]
fn resolves_targets_and_named_ports() {
    let container =
        serde_json::from_value(json!({"name": "c", "ports": [{"name": "web", "containerPort": 80}]})).unwrap();
    let resolve = |probe: Value| resolve_target(&container, &serde_json::from_value(probe).unwrap());
    assert_eq!(resolve(json!({"tcpSocket": {"port": "web"}})), Ok(ProbeTarget::Tcp { host: None, port: 80 }));

    let http = ProbeTarget::Http {
        host: None,
        port: 8080,
        path: "/h".to_owned(),
        https: true,
        headers: vec![("A".to_owned(), "b".to_owned())],
    };
    let probe = json!({"httpGet": {"port": 8080, "path": "h", "scheme": "HTTPS", "httpHeaders": [{"name": "A", "value": "b"}]}});
    assert_eq!(resolve(probe), Ok(http));

    assert_eq!(
        resolve(json!({"tcpSocket": {"port": "none"}})),
        Err("couldn't find port: none in container c".to_owned())
    );

    let grpc = |service: &str| Ok(ProbeTarget::Grpc { port: 9000, service: service.to_owned() });
    assert_eq!(resolve(json!({"grpc": {"port": 9000}})), grpc(""));
    assert_eq!(resolve(json!({"grpc": {"port": 9000, "service": "web"}})), grpc("web"));
    assert!(resolve(json!({"grpc": {"port": 90_000}})).is_err());
    assert!(resolve(json!({})).is_err());
}

#[test]
fn command_of_a_probe_is_expanded_with_literal_variables() {
    let container = json!({"name": "c", "env": [{"name": "PORT", "value": "1"}, {"name": "PORT", "value": "6379"}]});
    let probe = json!({"exec": {"command": ["-p", "$(PORT)", "$$(PORT)", "$(hostname)"]}});

    let target = super::resolve_probe_target(
        &serde_json::from_value(container).unwrap(),
        &serde_json::from_value(probe).unwrap(),
    );
    assert_eq!(target, Ok(ProbeTarget::Exec(["-p", "6379", "$(PORT)", "$(hostname)"].map(str::to_owned).into())));
}

#[tokio::test]
async fn http_result_follows_status_code() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for status in ["200 OK", "302 Found", "503 Service Unavailable", "500 Oh"] {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /health HTTP/1.1\r\n"));
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });

    let pods = FakePods::new();
    let target = ProbeTarget::Http { host: None, port, path: "/health".to_owned(), https: false, headers: Vec::new() };
    let address = Some("127.0.0.1".parse().unwrap());
    assert_eq!(ask(&pods, "u", "c", address, &target).await, ProbeResult::Success);

    let nowhere = ProbeResult::Warning("Probe terminated redirects, Response body: ".to_owned());
    assert_eq!(ask(&pods, "u", "c", address, &target).await, nowhere);
    let failure = ProbeResult::Failure("HTTP probe failed with statuscode: 503".to_owned());
    assert_eq!(ask(&pods, "u", "c", address, &target).await, failure);

    run_hook(&pods, "u", "c", address, &target).await.expect("a hook accepts any response");
    assert!(
        run_hook(&pods, "u", "c", address, &target).await.unwrap_err().to_string().contains("connect"),
        "a hook fails without a response"
    );

    // The listener is closed now.
    let ProbeResult::Failure(text) = ask(&pods, "u", "c", address, &ProbeTarget::Tcp { host: None, port }).await else {
        panic!("the probe of a closed port succeeded")
    };
    assert!(text.contains("connect"), "{text}");
}

#[tokio::test]
async fn http_requests_have_the_headers_of_the_kubelet() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let receive = async || {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }

        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        String::from_utf8(request).unwrap()
    };

    let pods = FakePods::new();
    let address = Some("127.0.0.1".parse().unwrap());
    let headers = ["Accept", "Host"].map(|name| (name.to_owned(), String::new())).into();
    let target = ProbeTarget::Http { host: None, port, path: "/".to_owned(), https: false, headers };
    let expected = |agent: &str| {
        format!("GET / HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nuser-agent: {agent}/1.36\r\nconnection: close\r\n\r\n")
    };

    let (request, _) = tokio::join!(receive(), ask(&pods, "u", "c", address, &target));
    assert_eq!(request, expected("kube-probe"));

    let (request, _) = tokio::join!(receive(), run_hook(&pods, "u", "c", address, &target));
    assert_eq!(request, expected("kube-lifecycle"));
}

/// Responds to the first bytes of one connection, and returns them.
async fn respond_once(listener: &TcpListener, response: &[u8]) -> Vec<u8> {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = Vec::with_capacity(16 << 10);
    stream.read_buf(&mut request).await.unwrap();

    stream.write_all(response).await.unwrap();
    request
}

#[tokio::test]
async fn a_body_that_breaks_off_passes_a_hook_but_no_probe() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let pods = FakePods::new();
    let address = Some("127.0.0.1".parse().unwrap());
    let target = ProbeTarget::Http { host: None, port, path: "/".to_owned(), https: false, headers: Vec::new() };
    let response = |sent: usize| format!("HTTP/1.1 200 OK\r\ncontent-length: 100000\r\n\r\n{}", "x".repeat(sent));

    let short = response(1);
    let (_, result) = tokio::join!(respond_once(&listener, short.as_bytes()), ask(&pods, "u", "c", address, &target));
    assert!(matches!(result, ProbeResult::Error(_)), "{result:?}");

    let hook = run_hook(&pods, "u", "c", address, &target);
    assert_eq!(tokio::join!(respond_once(&listener, short.as_bytes()), hook).1.unwrap(), HookOutcome::AsWritten);

    let long = response(11 << 10);
    let (_, result) = tokio::join!(respond_once(&listener, long.as_bytes()), ask(&pods, "u", "c", address, &target));
    assert_eq!(result, ProbeResult::Success, "a probe reads only 10 KiB");
}

#[tokio::test]
async fn https_names_its_host_and_only_a_hook_falls_back_to_http() {
    const RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let pods = FakePods::new();
    let headers = [("Authorization", "secret"), ("X-Kept", "1")].map(|(name, value)| (name.into(), value.into()));
    let host = Some("localhost".to_owned());
    let target = ProbeTarget::Http { host, port, path: "/".to_owned(), https: true, headers: headers.into() };

    let (hello, result) = tokio::join!(respond_once(&listener, RESPONSE), ask(&pods, "u", "c", None, &target));
    assert!(String::from_utf8_lossy(&hello).contains("localhost"), "the handshake has no server name");
    assert!(
        matches!(&result, ProbeResult::Failure(text) if text.ends_with("HTTP response to HTTPS client")),
        "{result:?}"
    );

    let serve = async {
        respond_once(&listener, RESPONSE).await;
        String::from_utf8(respond_once(&listener, RESPONSE).await).unwrap()
    };
    let (request, outcome) = tokio::join!(serve, run_hook(&pods, "u", "c", None, &target));
    assert_eq!(outcome.unwrap(), HookOutcome::HttpFallback(format!("localhost:{port}")));
    assert!(request.contains("x-kept: 1") && !request.contains("secret"), "{request}");
}

/// Starts a server that redirects between paths, and returns its port.
async fn spawn_redirect_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = request.split(' ').nth(1).unwrap();

            let (status, more) = match path {
                "/ill" => ("302 Found", "location: sick?why=1\r\n".to_owned()),
                "/sick?why=1" => ("503 Ill", String::new()),
                "/whole" => ("307 There", format!("location: http://127.0.0.1:{port}/well\r\n")),
                "/well" => ("200 OK", String::new()),
                "/away" => ("301 Moved", "location: http://127.0.0.2:1/\r\n".to_owned()),
                "/round" => ("302 Found", "location: /round\r\n".to_owned()),
                other => panic!("{other}"),
            };

            let named = request.to_ascii_lowercase().contains("\r\nhost: app.example\r\n");
            assert_eq!(named, path != "/well", "an absolute Location must drop the Host override: {request}");

            let response = format!("HTTP/1.1 {status}\r\n{more}content-length: 3\r\nconnection: close\r\n\r\nhey");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });

    port
}

#[tokio::test]
async fn a_redirect_is_followed_to_the_same_host_only() {
    let port = spawn_redirect_server().await;
    let probe = async |path: &str| {
        let headers = vec![("Host".to_owned(), "app.example".to_owned())];
        let target = ProbeTarget::Http { host: None, port, path: path.to_owned(), https: false, headers };
        super::check::check(&FakePods::new(), "u", "c", Some("127.0.0.1".parse().unwrap()), &target).await
    };

    assert_eq!(probe("/ill").await, ProbeResult::Failure("HTTP probe failed with statuscode: 503".to_owned()));
    assert_eq!(probe("/whole").await, ProbeResult::Success);
    let away = "Probe terminated redirects, Response body: hey".to_owned();
    assert_eq!(probe("/away").await, ProbeResult::Warning(away));
    let ProbeResult::Failure(text) = probe("/round").await else { panic!("the redirect loop did not fail") };
    assert!(text.ends_with("stopped after 10 redirects"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn initial_delay_counts_from_container_start() {
    for (gate, expected) in [(5, 20), (60, 60)] {
        let (started, opened) = tokio::sync::watch::channel(false);
        let (sender, mut events) = tokio::sync::mpsc::channel(1);
        let prober = Prober {
            pods: Arc::new(FakePods::new()),
            uid: "u".to_owned(),
            container: "c".to_owned(),
            attempt: 0,
            kind: ProbeKind::Readiness,
            pod_ip: None,
            target: Ok(ProbeTarget::Exec(vec!["check".to_owned()])),
            parameters: parameters(json!({"initialDelaySeconds": 20})),
            age: Duration::ZERO,
            started: opened,
        };

        let mut tasks = ProbeTasks::default();
        let start = tokio::time::Instant::now();
        tasks.start(prober, sender);

        tokio::time::sleep(Duration::from_secs(gate)).await;
        started.send_replace(true);
        events.recv().await.unwrap();
        assert_eq!(start.elapsed().as_secs(), expected, "the startup probe took {gate} s");
    }
}

#[tokio::test]
async fn exec_result_follows_exit_code() {
    let pods = FakePods::new();
    let target = ProbeTarget::Exec(vec!["check".to_owned(), "it".to_owned()]);
    assert_eq!(ask(&pods, "u", "c", None, &target).await, ProbeResult::Success);
    *pods.exec_code.lock() = 2;
    assert_eq!(ask(&pods, "u", "c", None, &target).await, ProbeResult::Failure("check it".to_owned()));
}

#[tokio::test]
async fn probe_that_cannot_run_does_not_count_as_failure() {
    let pods = FakePods::new();
    let target = ProbeTarget::Exec(vec!["check".to_owned()]);
    *pods.exec_code.lock() = -1;
    let outcome = ask(&pods, "u", "c", None, &target).await;
    assert_eq!(ResultCounter::default().record(&outcome, &parameters(json!({"failureThreshold": 1}))), None);
    assert!(run_hook(&pods, "u", "c", None, &target).await.is_err(), "a hook fails");
}

#[test]
fn http_path_is_percent_encoded() {
    let container = serde_json::from_value(json!({"name": "c"})).unwrap();

    for (text, expected) in [
        ("/a b", "/a%20b"),
        ("/a%20b%2F", "/a%20b%2F"),
        ("/é?q=a b&r=|#top", "/%C3%A9?q=a%20b&r=|"),
        ("/100%", "/100%25"),
        ("", "/"),
    ] {
        let probe = serde_json::from_value(json!({"httpGet": {"port": 80, "path": text}})).unwrap();
        let Ok(ProbeTarget::Http { path, .. }) = resolve_target(&container, &probe) else { panic!("{text}") };

        assert_eq!(path, expected);
    }
}
