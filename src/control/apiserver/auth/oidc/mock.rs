//! An in-process OIDC issuer for tests.
#![allow(clippy::unwrap_used, reason = "tests")]

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// JSON responses by path.
type Documents = Arc<Mutex<Vec<(String, Value)>>>;

/// Serves until dropped.
pub(super) struct MockIssuer {
    pub(super) url: String,
    /// The server certificate, in PEM.
    pub(super) certificate: String,
    documents: Documents,
    _server_task: JoinSet<()>,
}

/// A generated P-256 signing key.
pub(super) struct SigningKey {
    id: String,
    key: EcdsaKeyPair,
    public: Value,
}

impl SigningKey {
    pub(super) fn new(id: &str) -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        // An uncompressed point: 4, then both coordinates.
        let (x, y) = pair.public_key_raw()[1..].split_at(32);
        let [x, y] = [x, y].map(|half| URL_SAFE_NO_PAD.encode(half));
        let public = json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y });
        let key =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pair.serialized_der(), &SystemRandom::new());

        Self { id: id.to_owned(), key: key.unwrap(), public }
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        let header = json!({ "typ": "JWT", "alg": "ES256", "kid": self.id });
        let message = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();

        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

impl MockIssuer {
    pub(super) async fn start() -> Self {
        let self_signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(self_signed.signing_key.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(raftsman_util::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![self_signed.cert.der().clone()], key)
            .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let document = json!({ "issuer": url, "jwks_uri": format!("{url}/keys") });
        let documents: Documents =
            Arc::new(Mutex::new(vec![("/.well-known/openid-configuration".to_owned(), document)]));

        let mut server_task = JoinSet::new();
        server_task.spawn(serve(listener, TlsAcceptor::from(Arc::new(config)), documents.clone()));

        Self { url, certificate: self_signed.cert.pem(), documents, _server_task: server_task }
    }

    /// Publishes these keys in place of the previous ones.
    pub(super) fn set_keys(&self, keys: &[&SigningKey]) {
        let keys: Vec<&Value> = keys.iter().map(|key| &key.public).collect();
        let mut documents = self.documents.lock();
        documents.retain(|(path, _)| path != "/keys");
        documents.push(("/keys".to_owned(), json!({ "keys": keys })));
    }
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, documents: Documents) {
    while let Ok((stream, _)) = listener.accept().await {
        let Ok(stream) = tls.accept(stream).await else { continue };

        let respond = |request: Request<Incoming>| {
            let documents = documents.lock();
            let document = documents.iter().find(|(path, _)| path == request.uri().path());
            let mut response = Response::new(Full::new(Bytes::from(
                document.map_or(String::new(), |(_, document)| document.to_string()),
            )));
            if document.is_none() {
                *response.status_mut() = StatusCode::NOT_FOUND;
            }

            std::future::ready(Ok::<_, Infallible>(response))
        };

        let _ =
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service_fn(respond)).await;
    }
}
