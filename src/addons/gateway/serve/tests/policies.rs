//! Route policies.

use crate::plan::route::{Mirror, PathChange, RegexRewrite, Route};
use crate::plan::table::TableBuilder;
use crate::serve::Proxy;
use crate::serve::policy::{
    Affinity, BasicAuth, Cors, Limits, PasswordHash, Policies, Rate, Template, Timeouts, UrlRedirect,
};
use crate::serve::testing::{Body, FakePod, full, send};
use crate::serve::tests::fixtures::{activate, backend, header_pod, route, serve, start, start_with};
use base64::Engine as _;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

async fn status(proxy: &Proxy, request: http::request::Builder) -> u16 {
    send(proxy, request, "").await.status().as_u16()
}

async fn send_raw(proxy: &Proxy, request: &str) -> String {
    let mut stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    // The proxy may reset the connection after its response.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8(response).unwrap()
}

fn template(text: &str) -> Template {
    Template::parse(text).unwrap()
}

fn allowing(range: &str) -> Policies {
    Policies { allowed_sources: Some(vec![range.parse().unwrap()]), ..Policies::default() }
}

fn basic_auth(file: &str) -> Option<BasicAuth> {
    Some(BasicAuth { realm: "a \"b\"".to_owned(), users: PasswordHash::parse_file(file.as_bytes()).0.into() })
}

fn logging_in(credentials: &str) -> http::request::Builder {
    let encoded = base64::engine::general_purpose::STANDARD.encode(credentials);
    Request::get("/").header("authorization", format!("Basic {encoded}"))
}

#[tokio::test]
async fn source_ranges_trust_only_the_proxy_in_front() {
    let pod = FakePod::echo().await;
    let denying = Policies { denied_sources: vec!["127.0.0.1/32".parse().unwrap()], ..allowing("127.0.0.0/8") };

    for (behind_proxy, policies, forwarded, expected) in [
        (false, allowing("127.0.0.0/8"), "192.0.2.1", 200),
        (false, allowing("192.0.2.0/24"), "192.0.2.1", 403),
        (false, denying, "192.0.2.1", 403),
        (true, allowing("192.0.2.0/24"), "10.0.0.1, 192.0.2.1", 200),
        (true, allowing("192.0.2.0/24"), "192.0.2.1, 10.0.0.1", 403),
        (true, allowing("127.0.0.0/8"), "unknown", 400),
    ] {
        let proxy = start(behind_proxy);
        let mut draft = TableBuilder::default();
        let all = route(&mut draft, backend(&pod), Some(policies));
        serve(&mut draft, 80_u16, "/", all);
        activate(&proxy, draft, &[&pod]);

        assert_eq!(status(&proxy, Request::get("/").header("x-forwarded-for", forwarded)).await, expected);
        proxy.stop(Duration::from_secs(5)).await;
    }

    assert_eq!(pod.requests(), 2);
}

#[tokio::test]
async fn no_spelling_of_a_restricted_path_reaches_the_backend() {
    let pod = FakePod::echo().await;
    let proxy = start(false);
    let mut draft = TableBuilder::default();

    for prefix in ["/admin", "/@@manage", "/caf\u{e9}", "/a%20b/v1:keys"] {
        let restricted = route(&mut draft, backend(&pod), Some(allowing("192.0.2.0/24")));
        serve(&mut draft, 80_u16, prefix, restricted);
    }
    for prefix in ["/", "/admin/public", "/admin/x%20y", "/a%20b"] {
        let open = route(&mut draft, backend(&pod), None);
        serve(&mut draft, 80_u16, prefix, open);
    }
    activate(&proxy, draft, &[&pod]);

    for path in [
        "//admin",
        "/%61dmin",
        "/x/../admin",
        "/admin;v=1",
        "/admin%2Fx",
        "/.;/admin",
        "/admin;v%2Fpublic/x",
        "/admin%2Fpublic;v",
        "/%40%40manage",
        "/caf%C3%A9",
        "/a%20b/v1%3Akeys",
    ] {
        assert_eq!(status(&proxy, Request::get(path)).await, 403, "{path}");
    }
    assert_eq!(pod.requests(), 0);

    for path in ["/admin/public/a%2Fb;v", "/admin/x%20y/%40", "/%40manage"] {
        assert_eq!(status(&proxy, Request::get(path)).await, 200, "{path}");
    }

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn basic_authentication_follows_the_current_passwords() {
    let pod = header_pod().await;
    let policies = |file: &str| Policies { basic_auth: basic_auth(file), ..Policies::default() };
    // Ann's password is `a:b`.
    let file = "ann:{SHA}3OptnM09ILoVSfbZtd3mB0IViII=\neve:$apr1$Zx81kQpa$/4iBnvFHgJ5txXRPyJMXe1";
    let proxy = start_with(policies(file), &[&pod]);
    let challenge = send(&proxy, Request::get("/"), "").await;
    assert_eq!(challenge.headers()["www-authenticate"], r#"Basic realm="a \"b\"""#);
    for wrong in ["ann:a", "bob:a:b", "eve:a:b", "ann", ":"] {
        assert_eq!(status(&proxy, logging_in(wrong)).await, 401, "{wrong}");
    }
    assert_eq!(pod.requests(), 0);
    let admitted = send(&proxy, logging_in("ann:a:b"), "").await;
    assert!(admitted.status().is_success() && !admitted.body().contains("authorization"));
    for (credentials, expected) in [("eve:open sesame", 200), ("eve:open sesame", 200), ("eve:open", 401)] {
        assert_eq!(status(&proxy, logging_in(credentials)).await, expected);
    }

    let mut draft = TableBuilder::default();
    let all =
        route(&mut draft, backend(&pod), Some(policies("ann:{PLAIN}new\neve:$apr1$changed1$/4iBnvFHgJ5txXRPyJMXe1")));
    serve(&mut draft, 80_u16, "/", all);
    activate(&proxy, draft, &[&pod]);
    assert_eq!(status(&proxy, logging_in("ann:a:b")).await, 401);
    assert_eq!(status(&proxy, logging_in("eve:open sesame")).await, 401);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn satisfy_any_needs_one_check_instead_of_all() {
    let pod = FakePod::echo().await;

    for (satisfy_any, range, expected) in [
        (false, "127.0.0.0/8", [401, 200]),
        (false, "192.0.2.0/24", [403, 403]),
        (true, "127.0.0.0/8", [200, 200]),
        (true, "192.0.2.0/24", [401, 200]),
    ] {
        let policies = Policies { satisfy_any, basic_auth: basic_auth("ann:{PLAIN}a"), ..allowing(range) };
        let proxy = start_with(policies, &[&pod]);
        assert_eq!([status(&proxy, logging_in("ann:x")).await, status(&proxy, logging_in("ann:a")).await], expected);
        proxy.stop(Duration::from_secs(5)).await;
    }
}

#[tokio::test]
async fn redirects_to_https_and_to_the_app_root() {
    let pod = FakePod::echo().await;
    let policies = Policies { https_redirect: Some(StatusCode::PERMANENT_REDIRECT), ..Policies::default() };
    let proxy = start_with(policies, &[&pod]);
    let response = send(&proxy, Request::get("/a?b").header("x-forwarded-proto", "https"), "").await;
    assert_eq!(response.status(), 308);
    assert_eq!(response.headers()["location"], "https://a.com/a?b");
    assert_eq!(status(&proxy, Request::get("/.well-known/acme-challenge/x")).await, 200);
    let invalid = send_raw(&proxy, "GET / HTTP/1.1\r\nhost: a.com@b.com\r\nconnection: close\r\n\r\n").await;
    assert!(invalid.starts_with("HTTP/1.1 400"), "{invalid}");
    proxy.stop(Duration::from_secs(5)).await;

    let proxy = start_with(Policies { app_root: Some("/app".to_owned()), ..Policies::default() }, &[&pod]);
    assert_eq!(send(&proxy, Request::get("/"), "").await.headers()["location"], "http://a.com/app");
    assert_eq!(status(&proxy, Request::get("/app")).await, 200);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn redirects_to_a_url_with_hsts_only_over_https() {
    let pod = FakePod::echo().await;
    let proxy = start(true);
    let mut draft = TableBuilder::default();

    let url_redirect =
        Some(UrlRedirect { location: template("$scheme://b.com$request_uri"), status: StatusCode::FOUND });
    let policies = Policies { url_redirect, hsts: "max-age=1".parse().ok(), ..Policies::default() };
    let all = route(&mut draft, backend(&pod), Some(policies));
    serve(&mut draft, 80_u16, "/", all);
    activate(&proxy, draft, &[&pod]);

    for scheme in ["http", "https"] {
        let response = send(&proxy, Request::get("/a?b").header("x-forwarded-proto", scheme), "").await;
        assert_eq!(response.headers()["location"], format!("{scheme}://b.com/a?b"));
        assert_eq!(response.headers().contains_key("strict-transport-security"), scheme == "https");
    }

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn preflights_are_answered_for_allowed_origins_only() {
    let pod = FakePod::echo().await;
    let origins = vec!["https://b.com".to_owned()];
    let methods = vec!["*".to_owned()];
    let cors = Cors { origins, methods, credentials: true, ..Cors::default() };
    let proxy = start_with(Policies { cors: Some(cors), ..Policies::default() }, &[&pod]);
    let preflight =
        |origin: &str| Request::options("/").header("origin", origin).header("access-control-request-method", "PUT");

    let allowed = send(&proxy, preflight("https://b.com"), "").await;
    assert_eq!(allowed.headers()["access-control-allow-methods"], "PUT");

    let denied = send(&proxy, preflight("https://c.com"), "").await;
    assert!(!denied.headers().contains_key("access-control-allow-origin"));
    assert_eq!(pod.requests(), 0);

    let simple = send(&proxy, Request::get("/").header("origin", "https://b.com"), "").await;
    assert_eq!(simple.headers()["access-control-allow-origin"], "https://b.com");
    assert_eq!(pod.requests(), 1);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn affinity_keeps_a_client_on_its_pod() {
    let pods = [FakePod::echo().await, FakePod::echo().await, FakePod::echo().await];
    let counts = || pods.iter().map(FakePod::requests).collect::<BTreeSet<usize>>();
    let cookie = Affinity::Cookie { name: "route".to_owned(), attributes: "; Path=/".to_owned() };
    let proxy = start_with(Policies { affinity: Some(cookie), ..Policies::default() }, &pods.each_ref());
    let first = send(&proxy, Request::get("/").header("cookie", "route=123"), "").await;
    let cookie = first.headers()["set-cookie"].to_str().unwrap().strip_suffix("; Path=/").unwrap();
    for _ in 0..4 {
        let next = send(&proxy, Request::get("/").header("cookie", cookie), "").await;
        assert!(!next.headers().contains_key("set-cookie"));
    }
    assert_eq!(counts(), BTreeSet::from([0, 5]));
    proxy.stop(Duration::from_secs(5)).await;

    let hash = Affinity::Hash(template("$request_uri"));
    let proxy = start_with(Policies { affinity: Some(hash), ..Policies::default() }, &pods.each_ref());
    for _ in 0..5 {
        assert_eq!(status(&proxy, Request::get("/a")).await, 200);
    }
    assert!(counts().iter().all(|count| count.is_multiple_of(5)), "{:?}", counts());
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn requests_beyond_the_rate_are_rejected() {
    let pod = FakePod::echo().await;
    let rates = vec![Rate { requests: 1, period: Duration::from_secs(3600), burst: 1 }];
    let limits = Some(Limits { rates, ..Limits::default() });
    let proxy = start_with(Policies { limits, ..Policies::default() }, &[&pod]);
    for expected in [200, 200, 503] {
        assert_eq!(status(&proxy, Request::get("/")).await, expected);
    }
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_request_in_flight_counts_against_the_connection_limit() {
    let (sender, mut arrived) = mpsc::unbounded_channel();
    let pod = FakePod::start(move |request| {
        let _ = sender.send(());
        async move {
            let _ = request.collect().await;
            Response::new(full(""))
        }
    })
    .await;

    let limits = Some(Limits { connections: Some(1), ..Limits::default() });
    let proxy = start_with(Policies { limits, ..Policies::default() }, &[&pod]);

    let mut first = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    first.write_all(b"POST / HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\ncontent-length: 1\r\n\r\n").await.unwrap();
    arrived.recv().await.unwrap();
    assert_eq!(status(&proxy, Request::get("/")).await, 503);

    first.write_all(b"x").await.unwrap();
    first.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(status(&proxy, Request::get("/")).await, 200);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_pause_within_a_body_times_out() {
    let pod = FakePod::start(|request| async move {
        let _ = request.collect().await;
        let first = futures::stream::iter([Ok(hyper::body::Frame::data(bytes::Bytes::from("start")))]);
        Response::new(StreamBody::new(futures::StreamExt::chain(first, futures::stream::pending())).boxed())
    })
    .await;
    let pause = Some(Duration::from_millis(20));
    let head = "POST / HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\ncontent-length: 2\r\n\r\n";
    let timeouts = Timeouts { send: pause, ..Timeouts::default() };
    let proxy = start_with(Policies { timeouts, ..Policies::default() }, &[&pod]);
    let response = send_raw(&proxy, &format!("{head}1")).await;
    assert!(response.starts_with("HTTP/1.1 504"), "{response}");
    proxy.stop(Duration::from_secs(5)).await;

    let timeouts = Timeouts { read: pause, ..Timeouts::default() };
    let proxy = start_with(Policies { timeouts, ..Policies::default() }, &[&pod]);
    // The backend never ends its response, so only the timeout can close the connection.
    let response = send_raw(&proxy, &format!("{head}12")).await;
    assert!(!response.ends_with("\r\n0\r\n\r\n"), "{response}");
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn large_bodies_are_rejected_with_or_without_a_length() {
    let pod = FakePod::start(|request| async move {
        let _ = request.collect().await;
        Response::new(full(""))
    })
    .await;

    let proxy = start_with(Policies { max_body_bytes: Some(4), ..Policies::default() }, &[&pod]);
    assert_eq!(send(&proxy, Request::post("/"), "1234").await.status(), 200);
    assert_eq!(send(&proxy, Request::post("/"), "12345").await.status(), 413);

    let head = "POST / HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
    let response = send_raw(&proxy, &format!("{head}3\r\n123\r\n2\r\n45\r\n0\r\n\r\n")).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_silent_backend_times_out() {
    let pod = FakePod::start(|_| std::future::pending::<Response<Body>>()).await;
    let timeouts = Timeouts { read: Some(Duration::from_millis(20)), ..Timeouts::default() };
    let proxy = start_with(Policies { timeouts, ..Policies::default() }, &[&pod]);
    assert_eq!(status(&proxy, Request::get("/")).await, 504);
    assert_eq!(send(&proxy, Request::post("/"), "streamed").await.status(), 504);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_rewrite_cannot_leave_its_target() {
    let pod = FakePod::echo().await;
    let proxy = start(false);
    let mut draft = TableBuilder::default();
    let mut all = route(&mut draft, backend(&pod), None);
    let pattern = regex::Regex::new("^/app(.*)").unwrap();
    all.rewrite.path = Some(PathChange::Regex(RegexRewrite { pattern, replacement: "/public/$1".to_owned() }));
    serve(&mut draft, 80_u16, "/", all);
    activate(&proxy, draft, &[&pod]);

    assert_eq!(send(&proxy, Request::get("/appx?y"), "").await.body(), "GET /public/x?y a.com 127.0.0.1");

    // The last one fits a URI only before the rewrite.
    for path in ["/app../secret", "/app%2e%2e%2fsecret", &format!("/app{}", "x".repeat(65_528))] {
        assert_eq!(status(&proxy, Request::get(path)).await, 400, "{path}");
    }

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_mirror_gets_its_fraction() {
    let (sender, mut received) = mpsc::unbounded_channel();
    let mirror = FakePod::start(move |request| {
        let _ = sender.send(request.uri().path().to_owned());
        std::future::ready(Response::new(full("")))
    })
    .await;

    let pod = FakePod::echo().await;
    let proxy = start(false);
    let mut draft = TableBuilder::default();
    for (prefix, numerator) in [("/never", 0), ("/always", 10)] {
        let mirrors = vec![Mirror { backend: draft.add_backend(backend(&mirror)), numerator, denominator: 10 }];
        let mirrored = Route { mirrors, ..route(&mut draft, backend(&pod), None) };
        serve(&mut draft, 80_u16, prefix, mirrored);
    }
    activate(&proxy, draft, &[&pod, &mirror]);

    for path in ["/never", "/never", "/always"] {
        assert_eq!(send(&proxy, Request::post(path), "body").await.status(), 200);
    }
    assert_eq!(received.recv().await.unwrap(), "/always");

    proxy.stop(Duration::from_secs(5)).await;
}
