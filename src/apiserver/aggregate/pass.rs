//! Passing requests on.

use super::ApiService;
use crate::auth::{EXTRA, GROUP, USER, UserInfo};
use crate::http::{Answer, Front, relayed, whole};
use crate::reach::{Named, Place, Trust, open, wrap};
use crate::stream::NodeClients;
use crate::write::Api;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as HttpBody, Incoming};
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftsman_api::status::Status;
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// A server that is asked what it serves has so long.
const PATIENCE: Duration = Duration::from_secs(5);
const LONGEST: usize = 16 << 20;
/// So much of a refusal is kept: it ends in conditions and Events.
const WORDS_MOST: usize = 1000;
/// How headers begin by which clients say who asks: of those that a master has judged, its own word is left.
const SAYING_WHO: [&str; 2] = ["x-remote-", "impersonate-"];
/// What the name of a header cannot hold.
const NOT_IN_NAMES: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'(')
    .add(b')')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}')
    .add(b'%');

impl ApiService {
    fn away(&self, error: &dyn std::fmt::Display) -> Status {
        Status::unavailable(format!("error trying to reach service {}/{}: {error}", self.namespace, self.service))
    }

    /// Sends a request, in this master's name and on the user's behalf.
    pub(super) async fn send<B>(
        &self,
        (api, nodes): (&Api, &NodeClients),
        user: &UserInfo,
        mut request: Request<B>,
    ) -> Result<Response<Incoming>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let named = format!("https:{}:{}", self.service, self.port);
        let what = Named { plural: "services", namespace: &self.namespace, name: &named };
        let place = Place::find(&api.store.view(), api.config.node_port, &what)?;
        let host = format!("{}.{}.svc", self.service, self.namespace);
        let trust = match &self.authorities {
            None => Trust::Anyone,
            Some(pem) if pem.is_empty() => Trust::System,
            Some(pem) => Trust::Authorities(pem),
        };
        let io = open(nodes, &place).await?;
        let io = wrap(io, &host, &trust, nodes.identity()).await.map_err(|error| self.away(&error))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.map_err(|error| self.away(&error))?;
        tokio::spawn(connection.with_upgrades());
        speak_for(user, request.headers_mut());
        if let Ok(host) = HeaderValue::from_str(&host) {
            request.headers_mut().insert(HOST, host);
        }
        sender.send_request(request).await.map_err(|error| self.away(&error))
    }

    /// Passes a request on, and its answer back.
    ///
    /// # Errors
    /// 503 if the server cannot be reached.
    pub(crate) async fn pass<B>(
        &self,
        front: &Front,
        user: &UserInfo,
        (method, uri, headers): (&Method, &Uri, &HeaderMap),
        body: B,
        upgrade: Option<OnUpgrade>,
    ) -> Result<Answer, Status>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let mut request = Request::new(body);
        *request.method_mut() = method.clone();
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = path.parse().unwrap_or_else(|_| Uri::from_static("/"));
        *request.headers_mut() = headers.clone();
        let own = request.headers_mut();
        own.remove(TRANSFER_ENCODING);
        if upgrade.is_none() {
            own.remove(CONNECTION);
            own.remove(UPGRADE);
        }
        let mut answer = self.send((&front.api, &front.nodes), user, request).await?;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(client) = upgrade
        {
            let server = hyper::upgrade::on(&mut answer);
            tokio::spawn(async move {
                if let Ok((client, server)) = tokio::try_join!(client, server) {
                    let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await;
                }
            });
            return Ok(Response::from_parts(answer.into_parts().0, whole(Bytes::new())));
        }
        let (mut parts, body) = answer.into_parts();
        let is_chunked = parts.headers.remove(TRANSFER_ENCODING).is_some();
        parts.headers.remove(CONNECTION);
        Ok(Response::from_parts(parts, relayed(body, is_chunked)))
    }

    /// Asks for a document of the server's own.
    ///
    /// # Errors
    /// It does not answer with one.
    pub(super) async fn document(&self, api: &Api, nodes: &NodeClients, path: &str) -> Result<Value, Status> {
        let masters = UserInfo::new("system:aggregator", [crate::auth::MASTERS.to_owned()]);
        self.get((api, nodes), &masters, path).await
    }

    /// Reads JSON on a user's behalf.
    ///
    /// # Errors
    /// The server does not answer with any, or refuses: then the message is its own, if it has one.
    pub(super) async fn get(&self, ways: (&Api, &NodeClients), user: &UserInfo, path: &str) -> Result<Value, Status> {
        let request = Request::get(path).body(Full::new(Bytes::new())).map_err(|error| self.away(&error))?;
        let asking = async {
            let (head, body) = self.send(ways, user, request).await?.into_parts();
            let body = Limited::new(body, LONGEST).collect().await.map_err(|error| self.away(&error))?;
            let json = serde_json::from_slice::<Value>(&body.to_bytes());
            if head.status.is_success() {
                return json.map_err(|error| self.away(&error));
            }
            Err(match json.unwrap_or_default()["message"].as_str() {
                Some(words) => Status::unavailable(words.chars().take(WORDS_MOST).collect::<String>()),
                None => self.away(&format!("it answered {} for {path}", head.status)),
            })
        };
        tokio::time::timeout(PATIENCE, asking).await.unwrap_or_else(|_| Err(self.away(&"no answer in time")))
    }
}

/// Says whose a request is, and nothing else of what the client may have said of that.
fn speak_for(user: &UserInfo, headers: &mut HeaderMap) {
    let said: Vec<HeaderName> =
        headers.keys().filter(|name| SAYING_WHO.iter().any(|part| name.as_str().starts_with(part))).cloned().collect();
    said.iter().for_each(|name| drop(headers.remove(name)));
    headers.remove(AUTHORIZATION);
    let mut say = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value)) {
            headers.append(name, value);
        }
    };
    say(USER, &user.name);
    user.groups.iter().for_each(|group| say(GROUP, group));
    for (key, values) in &user.extra {
        let key = utf8_percent_encode(key, NOT_IN_NAMES);
        values.iter().for_each(|value| say(&format!("{EXTRA}{key}"), value));
    }
}
