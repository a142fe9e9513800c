//! External authentication.

use crate::plan::route::{PathChange, RegexRewrite, Route};
use crate::plan::table::TableBuilder;
use crate::serve::Proxy;
use crate::serve::policy::{
    AuthServer, ClientCa, ClientCertificate, ClientCertificateMode, ExternalAuth, Policies, ServedHost, Template,
    UrlRedirect,
};
use crate::serve::testing::{FakePod, full, send};
use crate::serve::tests::fixtures::{Ca, activate, backend, header_pod, route, serve, start};
use http::{HeaderName, Request, Response, StatusCode};
use std::time::Duration;

async fn status(proxy: &Proxy, request: http::request::Builder) -> u16 {
    send(proxy, request, "").await.status().as_u16()
}

fn template(text: &str) -> Template {
    Template::parse(text).unwrap()
}

/// Responds with the status that the `cookie` header names, or with 418 if any header has the value `forged`.
async fn auth_server() -> FakePod {
    FakePod::start(|request| {
        let headers = request.headers();
        let is_forged = headers.values().any(|value| String::from_utf8_lossy(value.as_bytes()).contains("forged"));
        let status = if is_forged { "418" } else { headers["cookie"].to_str().unwrap() };
        let response = Response::builder().status(status).header("set-cookie", "s=1");
        let response = response.header("x-user", "ann").header("x-url", &headers["x-original-url"]);
        std::future::ready(response.body(full("")).unwrap())
    })
    .await
}

/// Protects `/a` behind a proxy. `server` also has open routes, among them a catch-all.
fn start_with_external_auth(pod: &FakePod, server: &FakePod, kind: Option<AuthServer>, url: &str) -> Proxy {
    let proxy = start(true);
    let mut draft = TableBuilder::default();

    let url = url.strip_prefix("http://").unwrap();
    let (host, path) = url.split_at(url.find('/').unwrap());
    let external_auth = Some(ExternalAuth {
        server: kind.unwrap_or_else(|| AuthServer::Backend(draft.add_backend(backend(server)))),
        host: template(host),
        path: template(path),
        method: None,
        sign_in: Some(template("https://$host/start?rd=$escaped_request_uri")),
        response_headers: ["x-user", "x-url", "x-groups"].map(HeaderName::from_static).to_vec(),
        request_headers: Vec::new(),
        always_set_cookie: false,
    });

    let client_certificate = Some(ClientCertificate {
        ca: ClientCa::parse(&Ca::generate().pem(), b"").unwrap(),
        mode: ClientCertificateMode::Optional,
        subject: None,
        error_page: None,
        forward_certificate: false,
    });

    let policies = Policies { external_auth, client_certificate, ..Policies::default() };
    let protected = route(&mut draft, backend(pod), Some(policies));
    serve(&mut draft, 80_u16, "/a", protected);

    let open = route(&mut draft, backend(server), None);
    let mut rewriting = open.clone();
    let pattern = regex::Regex::new("^/app/x(.*)").unwrap();
    rewriting.rewrite.path = Some(PathChange::Regex(RegexRewrite { pattern, replacement: "/public/$1".to_owned() }));
    let url_redirect = Some(UrlRedirect { location: template("/"), status: StatusCode::FOUND });
    let moved = Route { policies: Some(Policies { url_redirect, ..Policies::default() }.into()), ..open.clone() };

    for (prefix, open_route) in [("/", open.clone()), ("/oauth2", open), ("/app", rewriting), ("/moved", moved)] {
        serve(&mut draft, 80_u16, prefix, open_route);
    }

    activate(&proxy, draft, &[pod, server]);
    proxy
}

#[tokio::test]
async fn the_authentication_server_decides_and_names_the_user() {
    let pod = header_pod().await;
    let server = auth_server().await;
    let proxy = start_with_external_auth(&pod, &server, None, "http://$host/check");
    let request = |verdict: &str| Request::get("/a?b").header("cookie", verdict);

    assert_eq!(send(&proxy, request("401"), "").await.headers()["location"], "https://a.com/start?rd=%2Fa%3Fb");
    for (verdict, expected) in [("403", 403), ("302", 500), ("404", 500)] {
        assert_eq!(status(&proxy, request(verdict)).await, expected);
    }
    assert_eq!(pod.requests(), 0);

    let mut forged = request("202").header("connection", "x-user, x-original-url").header("x-original-url", "/public");
    for name in ["x-user", "x_user", "x-groups"] {
        forged = forged.header(name, "root");
    }

    let response = send(&proxy, forged, "").await;
    let seen = response.body();
    assert!(seen.contains("x-user: ann\n") && seen.contains("x-url: http://a.com/a?b\n"), "{seen}");
    assert!(!seen.contains("root"), "{seen}");
    assert_eq!(response.headers()["set-cookie"], "s=1");

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_path_outside_ascii_reaches_the_authentication_server() {
    let pod = FakePod::echo().await;
    let server = auth_server().await;
    let proxy = start_with_external_auth(&pod, &server, None, "http://$host/check");

    assert_eq!(status(&proxy, Request::get("/a/büro").header("cookie", "403")).await, 403);

    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn the_client_cannot_describe_itself_to_the_server() {
    let pod = FakePod::echo().await;
    let server = auth_server().await;
    let proxy = start_with_external_auth(&pod, &server, None, "http://sso/check/$http_x_realm");
    let request = |name: &str, value: &str| Request::get("/a").header("cookie", "200").header(name, value);
    for name in ["ssl-client-verify", "ssl-client-subject-dn", "x-original-method", "x_original_url", "x-real-ip"] {
        assert_eq!(status(&proxy, request(name, "forged")).await, 200, "{name}");
    }
    assert_eq!(status(&proxy, request("x-forwarded-for", "forged, 192.0.2.1")).await, 200);
    assert_eq!(status(&proxy, request("x-other", "forged")).await, 500, "the server sees other headers");
    assert_eq!(status(&proxy, request("x-realm", "../health")).await, 500);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn an_authentication_url_reaches_only_what_its_author_can() {
    let pod = FakePod::echo().await;
    let server = auth_server().await;
    let routed = |namespace: &str| AuthServer::Routed { namespace: namespace.to_owned() };
    let named = |own_address: Option<&str>| {
        let served = own_address
            .map(|address| ServedHost { namespace: "default".to_owned(), addresses: vec![address.parse().unwrap()] });
        AuthServer::Dns { host: "127.0.0.1".to_owned(), port: server.address.port(), tls: true, served }
    };

    for (kind, url, expected) in [
        (routed("default"), "http://$host/oauth2/auth", 200),
        (routed("default"), "http://$host/app/xy", 200),
        (routed("default"), "http://sso.com/check", 200),
        (named(Some("127.0.0.1")), "http://sso.com/check", 200),
        // Only the catch-all matches.
        (routed("default"), "http://$host/check", 500),
        (routed("default"), "http://a.com/check", 500),
        (routed("other"), "http://$host/oauth2/auth", 500),
        (routed("default"), "http://$host/a", 500),
        (routed("default"), "http://$host/oauth2/../a", 500),
        (routed("default"), "http://sso.com/a%2Fb", 500),
        (routed("default"), "http://$host/app/x../secret", 500),
        (routed("default"), "http://$host/moved", 500),
        // An Ingress claims a name that points elsewhere.
        (named(Some("192.0.2.1")), "http://sso.com/check", 500),
        (named(None), "http://sso.com/check", 500),
    ] {
        let proxy = start_with_external_auth(&pod, &server, Some(kind), url);
        assert_eq!(status(&proxy, Request::get("/a").header("cookie", "200")).await, expected, "{url}");
        proxy.stop(Duration::from_secs(5)).await;
    }

    assert_eq!((pod.requests(), server.requests()), (4, 4));
}
