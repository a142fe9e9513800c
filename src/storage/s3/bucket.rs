//! Signed requests to one bucket.

use crate::address::Address;
use crate::{CaFileError, Environment, ResponseError, S3Error, SettingsError, credentials, text_file, xml};
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings, UriPathNormalizationMode,
    sign,
};
use aws_sigv4::sign::v4;
use bytes::Bytes;
use raftsman_config::S3Config;
use raftsman_util::proxy::Proxies;
use raftsman_util::tls::{self, Trust};
use reqwest::{Client, Method, Response, StatusCode};
use std::collections::HashSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRIES: u32 = 2;

/// The limit for a response that is not an object. A page of 1,000 maximal keys has less than 2 MiB.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// Ends a listing that a faulty store never ends. A sound one sends empty pages while it skips deleted objects.
const MAX_EMPTY_PAGES: usize = 1_000;

#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// For a response, and for each chunk of a download.
    pub response: Duration,
    /// For a request or response with content that is held in memory, such as one part.
    pub upload: Duration,
    /// Before the first retry; it doubles for each further one.
    pub retry_delay: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            response: Duration::from_secs(20),
            upload: Duration::from_secs(180),
            retry_delay: Duration::from_millis(500),
        }
    }
}

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub bytes: u64,
}

/// A client for one bucket. Open a new one to pick up rotated credentials.
#[derive(Debug)]
pub struct Bucket {
    client: Client,
    address: Address,
    credentials: Credentials,
    timeouts: Timeouts,
}

/// Notices a listing that goes in circles. It cannot compare keys, because not all stores sort them alike.
#[derive(Default)]
pub(crate) struct ListProgress {
    /// The last key of each page.
    last_keys: HashSet<String>,
    /// Since the last page with objects.
    empty_pages: usize,
}

impl ListProgress {
    pub(crate) fn check(&mut self, page: &[Object]) -> Result<(), ResponseError> {
        self.empty_pages = if page.is_empty() { self.empty_pages + 1 } else { 0 };
        let repeats = page.last().is_some_and(|last| !self.last_keys.insert(last.key.clone()));

        if repeats || self.empty_pages > MAX_EMPTY_PAGES { Err(ResponseError::EndlessListing) } else { Ok(()) }
    }
}

/// A successful response that is not an object.
pub(crate) struct Reply {
    pub(crate) etag: Option<String>,
    pub(crate) body: String,
}

/// The content of an object, as it arrives.
#[derive(Debug)]
pub struct Download<'a> {
    bucket: &'a Bucket,
    response: Response,
}

impl Download<'_> {
    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// The connection fails or stalls.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, S3Error> {
        let chunk = async { self.response.chunk().await.map_err(|error| self.bucket.transport_error(error)) };
        self.bucket.within(self.bucket.timeouts.response, chunk).await
    }
}

impl Bucket {
    /// Reads the credentials and CAs; unset settings come from the standard environment variables. Blocks, but does not
    /// connect.
    ///
    /// # Errors
    /// The settings are invalid, or a file cannot be read.
    pub fn open(config: &S3Config, timeouts: Timeouts) -> Result<Self, S3Error> {
        Self::open_in(config, timeouts, &|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    pub(crate) fn open_in(
        config: &S3Config,
        timeouts: Timeouts,
        environment: Environment<'_>,
    ) -> Result<Self, S3Error> {
        let address = Address::new(config, environment)?;
        let credentials = credentials::load(config.credentials_file.as_deref(), environment)?;

        let ca_file = config.ca_file.clone().or_else(|| environment("AWS_CA_BUNDLE").map(PathBuf::from));
        let bundle = ca_file.as_deref().map(read_ca_file).transpose()?;
        let trust = bundle.as_ref().map_or(Trust::System, |bundle| Trust::CaBundle(bundle.as_bytes()));
        let tls = tls::client_config(trust, None, &[]).map_err(SettingsError::Tls)?;

        let client = Client::builder()
            .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .proxy(reqwest::Proxy::custom(Proxies::from_environment().into_chooser()))
            .redirect(reqwest::redirect::Policy::none())
            .tls_backend_preconfigured(tls)
            .build()
            .map_err(SettingsError::HttpClient)?;

        Ok(Self { client, address, credentials, timeouts })
    }

    /// Lists all objects whose keys start with `prefix`.
    ///
    /// # Errors
    /// A request fails, or the listing makes no progress.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, S3Error> {
        self.list_matching(prefix, |_| true).await
    }

    /// Like [`Self::list`], but keeps only these objects in memory. The data of volumes has 60,000 per terabyte.
    ///
    /// # Errors
    /// A request fails, or the listing makes no progress.
    pub async fn list_matching(
        &self,
        prefix: &str,
        is_wanted: impl Fn(&Object) -> bool,
    ) -> Result<Vec<Object>, S3Error> {
        let mut objects = Vec::new();
        let mut token = None::<String>;
        let mut progress = ListProgress::default();
        loop {
            let mut query = vec![("list-type", "2"), ("prefix", prefix)];
            query.extend(token.as_deref().map(|token| ("continuation-token", token)));
            let reply = self.call(Method::GET, "", &query, Bytes::new()).await?;
            let page = xml::listing(&reply.body)?;
            progress.check(&page.objects)?;

            // Callers delete what they list, so do not rely on the store's filter.
            objects
                .extend(page.objects.into_iter().filter(|object| object.key.starts_with(prefix) && is_wanted(object)));

            if page.next_token.is_none() {
                return Ok(objects);
            }
            token = page.next_token;
        }
    }

    /// Starts to download an object.
    ///
    /// # Errors
    /// The request fails.
    pub async fn get(&self, key: &str) -> Result<Download<'_>, S3Error> {
        let url = self.address.url(key, &[])?;
        let response = self.retry(self.timeouts.response, || self.send(Method::GET, &url, None, Bytes::new())).await?;
        Ok(Download { bucket: self, response })
    }

    /// Reads an object that fits into memory, or a range of it that is not empty. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The request fails, the store ignores the range, or the content exceeds `max_bytes`.
    pub async fn read(&self, key: &str, range: Option<Range<u64>>, max_bytes: usize) -> Result<Option<Bytes>, S3Error> {
        let url = self.address.url(key, &[])?;
        let attempt = || async {
            let response = self.send(Method::GET, &url, range.as_ref(), Bytes::new()).await?;
            let is_offset = range.as_ref().is_some_and(|range| range.start > 0);
            if is_offset && response.status() != StatusCode::PARTIAL_CONTENT {
                return Err(ResponseError::RangeIgnored.into());
            }

            let mut download = Download { bucket: self, response };
            let mut content = Vec::new();
            while let Some(chunk) = download.chunk().await? {
                content.extend_from_slice(&chunk);
                if content.len() > max_bytes {
                    return Err(ResponseError::TooLarge { max_bytes }.into());
                }
            }
            if let Some(range) = &range {
                content.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
            }
            Ok(Bytes::from(content))
        };

        match self.retry(self.timeouts.upload, attempt).await {
            Err(S3Error::Rejected { code, .. }) if code == "NoSuchKey" => Ok(None),
            other => other.map(Some),
        }
    }

    /// Writes an object in one request.
    ///
    /// # Errors
    /// The request fails.
    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), S3Error> {
        self.call(Method::PUT, key, &[], content).await.map(drop)
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// The request fails.
    pub async fn delete(&self, key: &str) -> Result<(), S3Error> {
        match self.call(Method::DELETE, key, &[], Bytes::new()).await {
            Err(S3Error::Rejected { code, .. }) if code == "NoSuchKey" => Ok(()),
            other => other.map(drop),
        }
    }

    pub(crate) async fn call(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, S3Error> {
        let url = self.address.url(key, query)?;
        let timeout = if body.is_empty() { self.timeouts.response } else { self.timeouts.upload };
        self.retry(timeout, || self.exchange(method.clone(), &url, body.clone())).await
    }

    async fn exchange(&self, method: Method, url: &Url, body: Bytes) -> Result<Reply, S3Error> {
        let response = self.send(method, url, None, body).await?;
        let status = response.status().as_u16();
        let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok()).map(str::to_owned);
        let body = self.read_text(response).await?;
        xml::error(status, &body).map_or(Ok(Reply { etag, body }), Err)
    }

    async fn retry<T, F>(&self, timeout: Duration, attempt: impl Fn() -> F) -> Result<T, S3Error>
    where
        F: Future<Output = Result<T, S3Error>>,
    {
        for retry in 0..MAX_RETRIES {
            match self.within(timeout, attempt()).await {
                Err(error) if error.is_transient() => tracing::debug!(%error, "S3 request failed; retrying"),
                result => return result,
            }
            tokio::time::sleep(self.timeouts.retry_delay * (1 << retry)).await;
        }
        self.within(timeout, attempt()).await
    }

    async fn within<T>(&self, timeout: Duration, work: impl Future<Output = Result<T, S3Error>>) -> Result<T, S3Error> {
        let timed_out = |_| S3Error::Timeout { endpoint: self.address.endpoint.clone(), timeout };

        tokio::time::timeout(timeout, work).await.map_err(timed_out)?
    }

    /// Sends one request. A response without a success status becomes an error.
    async fn send(
        &self,
        method: Method,
        url: &Url,
        range: Option<&Range<u64>>,
        body: Bytes,
    ) -> Result<Response, S3Error> {
        let signature = self.sign(&method, url, &body)?;

        let mut request = self.client.request(method.clone(), url.clone());
        for (name, value) in signature {
            request = request.header(name, value);
        }
        if let Some(range) = range {
            request = request.header("range", format!("bytes={}-{}", range.start, range.end - 1));
        }
        if method == Method::PUT || method == Method::POST {
            // Stores require the length even if it is zero.
            request = request.header("content-length", body.len()).body(body);
        }

        let response = request.send().await.map_err(|error| self.transport_error(error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let body = self.read_text(response).await.unwrap_or_default();
        Err(xml::error(status.as_u16(), &body).unwrap_or_else(|| S3Error::Rejected {
            status: status.as_u16(),
            code: status.canonical_reason().unwrap_or_default().to_owned(),
            message: "the response is not an S3 error; check the endpoint".to_owned(),
        }))
    }

    /// Returns the headers that authenticate a request.
    fn sign(&self, method: &Method, url: &Url, body: &[u8]) -> Result<Vec<(&'static str, String)>, S3Error> {
        let mut settings = SigningSettings::default();
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;

        let identity = self.credentials.clone().into();
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(&self.address.region)
            .name("s3")
            .time(SystemTime::now())
            .settings(settings)
            .build()
            .map_err(S3Error::SigningParameters)?
            .into();

        let request =
            SignableRequest::new(method.as_str(), url.as_str(), std::iter::empty(), SignableBody::Bytes(body));
        let signed = request.and_then(|request| sign(request, &parameters)).map_err(S3Error::Signing)?;

        let (headers, _) = signed.into_parts().0.into_parts();
        Ok(headers.iter().map(|header| (header.name(), header.value().to_owned())).collect())
    }

    async fn read_text(&self, mut response: Response) -> Result<String, S3Error> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.transport_error(error))? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(ResponseError::TooLarge { max_bytes: MAX_RESPONSE_BYTES }.into());
            }
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    fn transport_error(&self, error: reqwest::Error) -> S3Error {
        S3Error::Transport { endpoint: self.address.endpoint.clone(), cause: error.without_url() }
    }
}

fn read_ca_file(path: &Path) -> Result<String, SettingsError> {
    let read = || {
        let bundle = text_file::read(path)?;
        let roots = tls::root_store(bundle.as_bytes())?;

        if roots.is_empty() { Err(CaFileError::Empty) } else { Ok(bundle) }
    };

    read().map_err(|source| SettingsError::CaFile { path: path.to_owned(), source })
}
