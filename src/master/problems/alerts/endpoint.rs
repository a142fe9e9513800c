//! HTTP requests to a receiver. Its URL is a secret, so no error quotes the URL, its file or a response.

use raftsman_apimachinery::yaml::decode_text;
use raftsman_config::{AlertReceiver, AlertReceiverKind};
use raftsman_util::error::root_cause;
use raftsman_util::proxy::Proxies;
use raftsman_util::tls::{self, TlsError, Trust};
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, StatusCode};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("cannot read {field} {}: {source}", .path.display())]
    File { field: &'static str, path: PathBuf, source: std::io::Error },
    #[error("its urlFile must contain one http:// or https:// URL, and nothing else")]
    InvalidUrl,
    #[error("its caFile is unusable: {0}")]
    Tls(#[from] TlsError),
    #[error("{}", root_cause(.0))]
    Request(reqwest::Error),
    #[error("it responded with {status}")]
    Status { status: StatusCode, retry_after: Option<Duration> },
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
}

pub struct Endpoint {
    client: Client,
    url: Url,
}

impl Endpoint {
    /// Reads the receiver's files. It is opened for each request, so that a replaced URL needs no restart.
    pub async fn open(receiver: &AlertReceiver) -> Result<Self, SendError> {
        let receiver = receiver.clone();

        tokio::task::spawn_blocking(move || Self::open_blocking(&receiver)).await?
    }

    fn open_blocking(receiver: &AlertReceiver) -> Result<Self, SendError> {
        let url = read_url(receiver)?;

        let bundle = receiver.ca_file.as_deref().map(|path| read("caFile", path)).transpose()?;
        let trust = match &bundle {
            Some(bundle) => Trust::CaBundle(bundle),
            None if url.scheme() == "http" => Trust::CaBundle(&[]),
            None => Trust::System,
        };

        let client = Client::builder()
            .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .proxy(reqwest::Proxy::custom(Proxies::from_environment().into_chooser()))
            // A redirect would turn the POST into a GET, whose success delivers nothing.
            .redirect(reqwest::redirect::Policy::none())
            .tls_backend_preconfigured(tls::client_config(trust, None, &[])?)
            .build()
            .map_err(request_error)?;

        Ok(Self { client, url })
    }

    /// Posts the body, or gets the URL if there is none.
    pub async fn send(self, body: Option<Value>) -> Result<(), SendError> {
        let request = match body {
            Some(body) => self.client.post(self.url).header(CONTENT_TYPE, "application/json").body(body.to_string()),
            None => self.client.get(self.url),
        };

        let response = request.send().await.map_err(request_error)?;
        if response.status().is_success() {
            return Ok(());
        }

        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Err(SendError::Status { status: response.status(), retry_after: seconds.map(Duration::from_secs) })
    }
}

fn read_url(receiver: &AlertReceiver) -> Result<Url, SendError> {
    let text = match &receiver.url_file {
        Some(path) => decode_text(&read("urlFile", path)?).map_err(|_| SendError::InvalidUrl)?,
        None => receiver.url.clone().unwrap_or_default(),
    };

    // The parser would drop line breaks, and so join two URLs.
    let text = Some(text.trim()).filter(|text| !text.contains(char::is_whitespace));
    let url = text.and_then(|text| Url::parse(text).ok()).filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or(SendError::InvalidUrl)?;

    if receiver.kind == AlertReceiverKind::Alertmanager {
        let base = url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH);
        let path = format!("{base}{ALERTMANAGER_PATH}");
        url.set_path(&path);
    }

    Ok(url)
}

fn read(field: &'static str, path: &Path) -> Result<Vec<u8>, SendError> {
    std::fs::read(path).map_err(|source| SendError::File { field, path: path.to_owned(), source })
}

fn request_error(error: reqwest::Error) -> SendError {
    SendError::Request(error.without_url())
}
