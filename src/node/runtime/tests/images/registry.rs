//! An in-process fake registry with one image, `library/bb:1`, and configurable behaviour.

use crate::kit::{Image, busybox, hex};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Barrier, Mutex};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AuthMode {
    /// No authentication.
    Open,
    /// Basic authentication as `me:secret`.
    Password,
    /// Bearer token, issued for `me:secret` or the identity token `me`.
    Token,
    /// Bearer token, issued to anyone.
    Anonymous,
}

pub struct RegistryOptions {
    pub auth: AuthMode,
    /// Close the connection after this many bytes of a blob.
    pub cut_after: Option<usize>,
    /// Each layer request waits at this barrier.
    pub layer_barrier: Option<Barrier>,
    /// Content is redirected to this host, which redirects once more to itself.
    pub redirect: Option<SocketAddr>,
    pub host: &'static str,
    pub tls: Option<Arc<rustls::ServerConfig>>,
}

impl Default for RegistryOptions {
    fn default() -> Self {
        Self {
            auth: AuthMode::Open,
            cut_after: None,
            layer_barrier: None,
            redirect: None,
            host: "127.0.0.1",
            tls: None,
        }
    }
}

struct Server {
    image: Image,
    options: RegistryOptions,
    address: SocketAddr,
    /// Request log: method, path, range start and `Authorization`.
    requests: Mutex<Vec<String>>,
}

pub struct Registry {
    pub address: SocketAddr,
    server: Arc<Server>,
}

impl Registry {
    pub fn start() -> Self {
        Self::with_image(busybox())
    }

    pub fn with_image(image: Image) -> Self {
        Self::serving(image, RegistryOptions::default())
    }

    pub fn serving(image: Image, options: RegistryOptions) -> Self {
        let listener = TcpListener::bind((options.host, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let server = Arc::new(Server { image, options, address, requests: Mutex::default() });

        let shared = Arc::clone(&server);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = Arc::clone(&shared);
                std::thread::spawn(move || match server.options.tls.clone() {
                    None => server.serve(stream),
                    Some(tls) => {
                        let session = rustls::ServerConnection::new(tls).unwrap();
                        server.serve(rustls::StreamOwned::new(session, stream));
                    }
                });
            }
        });

        Self { address, server }
    }

    /// The image reference.
    pub fn image(&self) -> String {
        format!("{}/library/bb:1", self.address)
    }

    /// The number of logged requests that contain `needle`.
    pub fn request(&self, needle: &str) -> usize {
        self.server.requests.lock().unwrap().iter().filter(|request| request.contains(needle)).count()
    }

    pub fn tag_requests(&self) -> usize {
        self.request("/manifests/1 ")
    }

    pub fn blob_requests(&self) -> usize {
        self.request("/blobs/")
    }
}

#[derive(Default)]
struct Request {
    method: String,
    path: String,
    authorization: String,
    range_start: usize,
    body: String,
}

fn read_request(stream: &mut impl BufRead) -> Option<Request> {
    let mut line = String::new();
    if stream.read_line(&mut line).unwrap_or(0) == 0 {
        return None;
    }

    let mut fields = line.split(' ').map(str::to_owned);
    let mut request = Request { method: fields.next()?, path: fields.next()?, ..Request::default() };

    let mut length = 0;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).unwrap_or(0) <= 2 {
            break;
        }
        let (name, value) = line.split_once(':')?;
        let value = value.trim();
        match name.to_lowercase().as_str() {
            "authorization" => value.clone_into(&mut request.authorization),
            "content-length" => length = value.parse().ok()?,
            "range" => request.range_start = value.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()?,
            _ => {}
        }
    }

    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    request.body = String::from_utf8(body).ok()?;
    Some(request)
}

/// `me:secret`.
const BASIC_AUTH: &str = "Basic bWU6c2VjcmV0";

impl Server {
    fn serve(&self, stream: impl Read + Write) {
        let mut stream = BufReader::new(stream);
        while let Some(request) = read_request(&mut stream) {
            let entry =
                format!("{} {} {} {}", request.method, request.path, request.range_start, request.authorization);
            self.requests.lock().unwrap().push(entry);

            let layer = request.path.contains("/blobs/") && !request.path.contains(&self.image.config_digest);
            if let Some(barrier) = self.options.layer_barrier.as_ref().filter(|_| layer) {
                barrier.wait();
            }

            let (status, headers, body) = self.respond(&request);
            let length = body.len();
            let cut_after =
                self.options.cut_after.filter(|cut_after| request.path.contains("/blobs/") && *cut_after < length);
            let body = match request.method.as_str() {
                "HEAD" => &[][..],
                _ => &body[..cut_after.unwrap_or(length)],
            };

            let head = format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {length}\r\n\r\n");
            if stream.get_mut().write_all(&[head.as_bytes(), body].concat()).is_err() || cut_after.is_some() {
                return;
            }
        }
    }

    fn is_authorized(&self, request: &Request) -> bool {
        match self.options.auth {
            AuthMode::Open => true,
            AuthMode::Password => request.authorization == BASIC_AUTH,
            AuthMode::Token => request.authorization == "Bearer good",
            AuthMode::Anonymous => request.authorization == "Bearer public",
        }
    }

    fn respond(&self, request: &Request) -> (&'static str, String, Vec<u8>) {
        let error_body = |code: &str, message: &str| {
            format!(r#"{{"errors":[{{"code":"{code}","message":"{message}"}}]}}"#).into_bytes()
        };
        let redirect = |to: String| ("307 Temporary Redirect", format!("Location: {to}\r\n"), Vec::new());

        if let Some(path) = request.path.strip_prefix("/edge") {
            return redirect(path.to_owned());
        }
        if request.path.starts_with("/token") && self.options.auth == AuthMode::Anonymous {
            return ("200 OK", String::new(), br#"{"token":"public"}"#.to_vec());
        }

        if request.path.starts_with("/token") {
            let authenticated = request.authorization == BASIC_AUTH || request.body.contains("refresh_token=me");
            let scoped = request.path.contains("scope=repository%3Alibrary%2Fbb%3Apull")
                || request.body.contains("scope=repository%3Alibrary%2Fbb%3Apull");
            return match authenticated && scoped {
                true => ("200 OK", String::new(), br#"{"access_token":"good"}"#.to_vec()),
                false => {
                    ("401 Unauthorized", String::new(), error_body("UNAUTHORIZED", "incorrect username or password"))
                }
            };
        }

        if !self.is_authorized(request) {
            let challenge = match self.options.auth {
                AuthMode::Token | AuthMode::Anonymous => {
                    format!("Bearer realm=\"http://{}/token\",service=\"test\"", self.address)
                }
                _ => "Basic realm=\"test\"".to_owned(),
            };
            let headers = format!("WWW-Authenticate: {challenge}\r\n");
            return ("401 Unauthorized", headers, error_body("UNAUTHORIZED", "authentication required"));
        }

        if let Some(other) = self.options.redirect {
            return redirect(format!("http://{other}/edge{}", request.path));
        }

        let path = request.path.split('?').next().unwrap_or_default();
        let content = match path.strip_prefix("/v2/library/bb/") {
            Some("manifests/1") => Some(&self.image.manifest),
            Some(path) => path.split_once("/sha256:").and_then(|(_, digest)| self.image.blobs.get(digest)),
            None => None,
        };
        let Some(body) = content else {
            return ("404 Not Found", String::new(), error_body("MANIFEST_UNKNOWN", "manifest unknown"));
        };

        let kind = "Content-Type: application/vnd.oci.image.manifest.v1+json\r\n";
        let headers = format!("{kind}Docker-Content-Digest: sha256:{}\r\n", hex(body));
        match request.range_start {
            0 => ("200 OK", headers, body.clone()),
            range_start => {
                let range = format!("Content-Range: bytes {range_start}-{}/{}\r\n", body.len() - 1, body.len());
                ("206 Partial Content", headers + &range, body[range_start..].to_vec())
            }
        }
    }
}
