//! A registry in this process: it has one image, `library/bb:1`, and the manners that a test gives it.

use crate::kit::{Image, busybox, hex};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Barrier, Mutex};

/// Who is let in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Door {
    /// Everybody.
    Open,
    /// `me:secret`, by HTTP's own authentication.
    Password,
    /// Whoever has a token, which `me:secret` and the identity token `me` get here too.
    Token,
    /// Whoever has a token, which everybody gets.
    Anonymous,
}

/// What it does.
pub struct Manners {
    pub door: Door,
    /// A connection ends after so many bytes of a blob.
    pub cut: Option<usize>,
    /// No layer is sent before so many are asked for.
    pub together: Option<Barrier>,
    /// Content is redirected to this host, which redirects once more to itself.
    pub redirect: Option<SocketAddr>,
    pub host: &'static str,
    pub tls: Option<Arc<rustls::ServerConfig>>,
}

impl Default for Manners {
    fn default() -> Self {
        Self { door: Door::Open, cut: None, together: None, redirect: None, host: "127.0.0.1", tls: None }
    }
}

struct Content {
    image: Image,
    manners: Manners,
    address: SocketAddr,
    /// Method, path, where in the content it is to begin, and `Authorization`.
    asked: Mutex<Vec<String>>,
}

/// A registry that listens.
pub struct Registry {
    pub address: SocketAddr,
    content: Arc<Content>,
}

impl Registry {
    pub fn start() -> Self {
        Self::with(busybox())
    }

    pub fn with(image: Image) -> Self {
        Self::serving(image, Manners::default())
    }

    pub fn serving(image: Image, manners: Manners) -> Self {
        let listener = TcpListener::bind((manners.host, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let content = Arc::new(Content { image, manners, address, asked: Mutex::default() });
        let shared = Arc::clone(&content);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let content = Arc::clone(&shared);
                std::thread::spawn(move || match content.manners.tls.clone() {
                    None => content.serve(stream),
                    Some(tls) => {
                        let session = rustls::ServerConnection::new(tls).unwrap();
                        content.serve(rustls::StreamOwned::new(session, stream));
                    }
                });
            }
        });
        Self { address, content }
    }

    /// The image's name.
    pub fn image(&self) -> String {
        format!("{}/library/bb:1", self.address)
    }

    /// Requests that have this in them.
    pub fn asked(&self, part: &str) -> usize {
        self.content.asked.lock().unwrap().iter().filter(|asked| asked.contains(part)).count()
    }

    /// How often it was asked what the tag stands for.
    pub fn tags(&self) -> usize {
        self.asked("/manifests/1 ")
    }

    /// How often it was asked for content.
    pub fn blobs(&self) -> usize {
        self.asked("/blobs/")
    }
}

/// One request.
#[derive(Default)]
struct Request {
    method: String,
    path: String,
    authorization: String,
    from: usize,
    body: String,
}

fn read(stream: &mut impl BufRead) -> Option<Request> {
    let mut line = String::new();
    if stream.read_line(&mut line).unwrap_or(0) == 0 {
        return None;
    }
    let mut words = line.split(' ').map(str::to_owned);
    let mut request = Request { method: words.next()?, path: words.next()?, ..Request::default() };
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
            "range" => request.from = value.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()?,
            _ => {}
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    request.body = String::from_utf8(body).ok()?;
    Some(request)
}

/// `me:secret`.
const PASSWORD: &str = "Basic bWU6c2VjcmV0";

impl Content {
    fn serve(&self, stream: impl Read + Write) {
        let mut stream = BufReader::new(stream);
        while let Some(request) = read(&mut stream) {
            let asked = format!("{} {} {} {}", request.method, request.path, request.from, request.authorization);
            self.asked.lock().unwrap().push(asked);
            let layer = request.path.contains("/blobs/") && !request.path.contains(&self.image.config_digest);
            if let Some(others) = self.manners.together.as_ref().filter(|_| layer) {
                others.wait();
            }
            let (status, headers, body) = self.answer(&request);
            let length = body.len();
            let cut = self.manners.cut.filter(|cut| request.path.contains("/blobs/") && *cut < length);
            let body = match request.method.as_str() {
                "HEAD" => &[][..],
                _ => &body[..cut.unwrap_or(length)],
            };
            let head = format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {length}\r\n\r\n");
            if stream.get_mut().write_all(&[head.as_bytes(), body].concat()).is_err() || cut.is_some() {
                return;
            }
        }
    }

    fn lets_in(&self, request: &Request) -> bool {
        match self.manners.door {
            Door::Open => true,
            Door::Password => request.authorization == PASSWORD,
            Door::Token => request.authorization == "Bearer good",
            Door::Anonymous => request.authorization == "Bearer public",
        }
    }

    fn answer(&self, request: &Request) -> (&'static str, String, Vec<u8>) {
        let refusal = |code: &str, message: &str| {
            format!(r#"{{"errors":[{{"code":"{code}","message":"{message}"}}]}}"#).into_bytes()
        };
        let redirect = |to: String| ("307 Temporary Redirect", format!("Location: {to}\r\n"), Vec::new());
        if let Some(path) = request.path.strip_prefix("/edge") {
            return redirect(path.to_owned());
        }
        if request.path.starts_with("/token") && self.manners.door == Door::Anonymous {
            return ("200 OK", String::new(), br#"{"token":"public"}"#.to_vec());
        }
        if request.path.starts_with("/token") {
            let known = request.authorization == PASSWORD || request.body.contains("refresh_token=me");
            let scoped = request.path.contains("scope=repository%3Alibrary%2Fbb%3Apull")
                || request.body.contains("scope=repository%3Alibrary%2Fbb%3Apull");
            return match known && scoped {
                true => ("200 OK", String::new(), br#"{"access_token":"good"}"#.to_vec()),
                false => ("401 Unauthorized", String::new(), refusal("UNAUTHORIZED", "incorrect username or password")),
            };
        }
        if !self.lets_in(request) {
            let challenge = match self.manners.door {
                Door::Token | Door::Anonymous => {
                    format!("Bearer realm=\"http://{}/token\",service=\"test\"", self.address)
                }
                _ => "Basic realm=\"test\"".to_owned(),
            };
            let headers = format!("WWW-Authenticate: {challenge}\r\n");
            return ("401 Unauthorized", headers, refusal("UNAUTHORIZED", "authentication required"));
        }
        if let Some(other) = self.manners.redirect {
            return redirect(format!("http://{other}/edge{}", request.path));
        }
        let path = request.path.split('?').next().unwrap_or_default();
        let found = match path.strip_prefix("/v2/library/bb/") {
            Some("manifests/1") => Some(&self.image.manifest),
            Some(path) => path.split_once("/sha256:").and_then(|(_, digest)| self.image.blobs.get(digest)),
            None => None,
        };
        let Some(body) = found else {
            return ("404 Not Found", String::new(), refusal("MANIFEST_UNKNOWN", "manifest unknown"));
        };
        let kind = "Content-Type: application/vnd.oci.image.manifest.v1+json\r\n";
        let headers = format!("{kind}Docker-Content-Digest: sha256:{}\r\n", hex(body));
        match request.from {
            0 => ("200 OK", headers, body.clone()),
            from => {
                let range = format!("Content-Range: bytes {from}-{}/{}\r\n", body.len() - 1, body.len());
                ("206 Partial Content", headers + &range, body[from..].to_vec())
            }
        }
    }
}
