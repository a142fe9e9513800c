//! An HTTP server, and on it a strict OpenSearch: it rejects what the real one rejects.

use flate2::read::GzDecoder;
use parking_lot::Mutex;
use raftsman_config::{LogSink, LogSinkKind};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::io::Read as _;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

pub struct Request {
    /// The method and the target.
    pub line: String,
    /// With lowercase names.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

type Handler = Arc<dyn Fn(Request) -> (u16, Vec<u8>) + Send + Sync>;

/// Serves until the test's runtime ends, and returns the URL.
pub async fn serve(handler: impl Fn(Request) -> (u16, Vec<u8>) + Send + Sync + 'static) -> String {
    let handler: Handler = Arc::new(handler);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_connection(BufReader::new(stream), handler.clone()));
        }
    });
    url
}

async fn serve_connection(mut stream: BufReader<TcpStream>, handler: Handler) -> Option<()> {
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
        }

        let line = head.split_once(" HTTP/1.1")?.0.to_owned();
        let headers: BTreeMap<String, String> = head
            .lines()
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
            .collect();

        let mut body = vec![0_u8; headers["content-length"].parse().unwrap()];
        stream.read_exact(&mut body).await.ok()?;
        if headers.contains_key("content-encoding") {
            let compressed = std::mem::take(&mut body);
            GzDecoder::new(compressed.as_slice()).read_to_end(&mut body).unwrap();
        }

        let (status, body) = handler(Request { line, headers, body });
        let head = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.into_bytes(), body].concat()).await.ok()?;
    }
}

#[derive(Default)]
pub struct Engine {
    /// Each alias with the mapped fields of its index.
    aliases: BTreeMap<String, Value>,
    /// Alias, ID and source, in the order of arrival.
    pub documents: Vec<(String, String, Value)>,
    pub conflicts: usize,
    /// Returned for every request.
    pub outage: Option<u16>,
    /// The required `Authorization` header.
    pub authorization: Option<String>,
    pub max_request_bytes: Option<usize>,
    /// The status and error type for the next documents, with `/` before a cause; `None` stores one.
    pub item_failures: VecDeque<Option<(u16, &'static str)>>,
    pub last_search: Value,
}

impl Engine {
    pub async fn start() -> (Arc<Mutex<Self>>, LogSink) {
        let engine = Arc::new(Mutex::new(Self::default()));
        let shared = engine.clone();
        let url = serve(move |request| {
            let (status, body) = shared.lock().handle(&request);
            (status, body.to_string().into_bytes())
        });
        (engine, LogSink::new("search", LogSinkKind::OpenSearch, &url.await))
    }

    pub fn messages(&self) -> Vec<String> {
        self.documents.iter().map(|(_, _, source)| source["message"].as_str().unwrap().to_owned()).collect()
    }

    fn handle(&mut self, request: &Request) -> (u16, Value) {
        if let Some(status) = self.outage {
            return (status, Value::Null);
        }
        if request.headers.get("authorization") != self.authorization.as_ref() {
            return (401, Value::Null);
        }
        if self.max_request_bytes.is_some_and(|limit| request.body.len() > limit) {
            return (413, Value::Null);
        }

        let text = std::str::from_utf8(&request.body).unwrap();
        if request.line.starts_with("POST /_bulk?require_alias=true&") {
            assert_eq!(request.headers["content-type"], "application/x-ndjson");
            let lines: Vec<&str> = text.strip_suffix('\n').unwrap().split('\n').collect();
            let items: Vec<Value> = lines.chunks(2).map(|pair| self.create(pair[0], pair[1])).collect();
            return (200, json!({ "items": items }));
        }

        let body: Value = serde_json::from_str(text).unwrap();
        if request.line.starts_with("POST /raftsman-logs-*/_search") {
            self.last_search = body;
            let hits: Vec<Value> = self.documents.iter().map(|(_, _, source)| json!({ "_source": source })).collect();
            return (200, json!({ "timed_out": false, "_shards": { "failed": 0 }, "hits": { "hits": hits } }));
        }

        assert!(request.line.starts_with("PUT /raftsman-logs-"), "{}", request.line);
        for alias in body["aliases"].as_object().unwrap().keys() {
            self.aliases.insert(alias.clone(), body["mappings"]["properties"].clone());
        }
        (200, json!({ "acknowledged": true }))
    }

    fn create(&mut self, action: &str, source: &str) -> Value {
        let result = |status: u16, kind: &str| {
            let error = match kind.split_once('/') {
                Some((kind, cause)) => json!({ "type": kind, "caused_by": { "type": cause } }),
                None => json!({ "type": kind }),
            };
            json!({ "create": { "status": status, "error": error } })
        };

        let action: Value = serde_json::from_str(action).unwrap();
        let source: Value = serde_json::from_str(source).unwrap();
        let [alias, id] = ["_index", "_id"].map(|field| action["create"][field].as_str().unwrap().to_owned());
        assert!(id.len() <= 512);

        let Some(mapped) = self.aliases.get(&alias) else { return result(404, "index_not_found_exception") };
        for field in source.as_object().unwrap().keys() {
            assert!(mapped.get(field).is_some(), "{field} is not in the mappings");
        }

        if let Some((status, kind)) = self.item_failures.pop_front().flatten() {
            return result(status, kind);
        }
        if self.documents.iter().any(|known| known.0 == alias && known.1 == id) {
            self.conflicts += 1;
            return result(409, "version_conflict_engine_exception");
        }

        self.documents.push((alias, id, source));
        json!({ "create": { "status": 201 } })
    }
}
