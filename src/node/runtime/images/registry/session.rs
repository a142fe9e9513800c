//! A session with one registry endpoint and one credential: authentication, redirects, manifests and blobs.

use super::AddressFilter;
use super::challenge::{Challenge, challenges};
use super::endpoint::Endpoint;
use super::error::{ProtocolError, RegistryError, TokenError};
use super::keyring::Credential;
use super::login::Login;
use super::referral;
use super::response::{error_from_response, read_limited};
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_RANGE, HeaderValue, LOCATION, RANGE};
use reqwest::{Client, Method, Response, StatusCode};
use serde::Deserialize;
use std::collections::HashMap;
use url::{Origin, Url};

/// The `Accept` header for manifest requests.
const MANIFEST_MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";
/// Registries do not accept larger manifests.
const MAX_MANIFEST_BYTES: usize = 4 << 20;
const MAX_CONFIG_BYTES: usize = 16 << 20;
const MAX_TOKEN_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 10;
const DIGEST_HEADER: &str = "docker-content-digest";

/// A registry endpoint with its cached authorization.
pub(crate) struct Session {
    http: Client,
    filter: Option<AddressFilter>,
    pub(crate) endpoint: Endpoint,
    /// `None` for anonymous access.
    pub(crate) credential: Option<Credential>,
    /// `Authorization` headers; each is sent only to the origin that asked for it.
    authorization: Mutex<HashMap<Origin, HeaderValue>>,
}

/// The body of a blob response.
pub(crate) struct BlobBody {
    /// The byte offset in the blob at which the body starts.
    pub offset: u64,
    response: Response,
    host: String,
}

impl BlobBody {
    /// The next chunk, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RegistryError> {
        self.response.chunk().await.map_err(|error| RegistryError::transport(&self.host, error))
    }
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl Session {
    pub(crate) fn new(
        http: Client,
        endpoint: Endpoint,
        credential: Option<Credential>,
        filter: Option<AddressFilter>,
    ) -> Self {
        Self { http, filter, endpoint, credential, authorization: Mutex::default() }
    }

    async fn check_target(&self, url: &Url) -> Result<(), RegistryError> {
        let Some(filter) = &self.filter else { return referral::check(&self.endpoint, url).await };

        let host = url.host_str().unwrap_or_default();
        filter.check_host(host).await.map_err(|error| RegistryError::protocol(host, error))
    }

    /// Resolves a tag or digest to a manifest digest. Also returns the manifest if it had to be fetched.
    pub(crate) async fn resolve(&self, name: &str) -> Result<(String, Option<Bytes>), RegistryError> {
        // HEAD requests do not count against pull rate limits.
        let response = self.request(Method::HEAD, &format!("manifests/{name}"), 0).await?;
        let digest = response.headers().get(DIGEST_HEADER).and_then(|digest| digest.to_str().ok());
        if let (true, Some(digest)) = (response.status().is_success(), digest)
            && crate::images::reference::image_id(digest).is_some()
        {
            return Ok((digest.to_owned(), None));
        }
        // Fall back to GET, whose error responses have a body.
        let content = self.manifest(name).await?;
        Ok((format!("sha256:{}", crate::hex::sha256(&content)), Some(content)))
    }

    /// Fetches a manifest or index by tag or digest. The caller verifies the digest.
    pub(crate) async fn manifest(&self, name: &str) -> Result<Bytes, RegistryError> {
        let response = self.request(Method::GET, &format!("manifests/{name}"), 0).await?;
        match response.status().is_success() {
            true => read_limited(&self.endpoint.host, response, MAX_MANIFEST_BYTES).await,
            false => Err(error_from_response(&self.endpoint.host, response).await),
        }
    }

    /// Fetches an image configuration. The caller verifies the digest.
    pub(crate) async fn config(&self, digest: &str) -> Result<Bytes, RegistryError> {
        let response = self.request(Method::GET, &format!("blobs/{digest}"), 0).await?;
        match response.status().is_success() {
            true => read_limited(&self.endpoint.host, response, MAX_CONFIG_BYTES).await,
            false => Err(error_from_response(&self.endpoint.host, response).await),
        }
    }

    /// Requests a blob, from `offset` if the host supports ranges.
    pub(crate) async fn blob(&self, digest: &str, offset: u64) -> Result<BlobBody, RegistryError> {
        let response = self.request(Method::GET, &format!("blobs/{digest}"), offset).await?;
        let host = self.endpoint.host.clone();

        let offset = match response.status() {
            StatusCode::PARTIAL_CONTENT => {
                let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
                let start = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.parse().ok());
                if start != Some(offset) {
                    let range = range.map(str::to_owned);
                    let wrong_range = ProtocolError::WrongRange { digest: digest.to_owned(), offset, range };
                    return Err(RegistryError::protocol(&host, wrong_range));
                }
                offset
            }
            status if status.is_success() => 0,
            _ => return Err(error_from_response(&host, response).await),
        };

        Ok(BlobBody { offset, response, host })
    }

    /// Sends a request and follows its redirects.
    async fn request(&self, method: Method, path: &str, offset: u64) -> Result<Response, RegistryError> {
        let host = &self.endpoint.host;
        let mut url = Url::parse(&self.endpoint.url(path)).map_err(|error| RegistryError::protocol(host, error))?;
        let registry = url.origin();
        for _ in 0..=MAX_REDIRECTS {
            self.check_target(&url).await?;

            // The credentials belong to the registry; requests to any other host are anonymous.
            let registry_credential = self.credential.as_ref().filter(|_| url.origin() == registry);
            let login = registry_credential.map(|credential| credential.login.clone()).unwrap_or_default();
            let response = self.send_authenticated(&method, &url, &login, path, offset).await?;
            match redirect_target(&response) {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        Err(RegistryError::protocol(host, ProtocolError::TooManyRedirects))
    }

    /// Sends one request, and again with credentials if the host demands them.
    async fn send_authenticated(
        &self,
        method: &Method,
        url: &Url,
        login: &Login,
        path: &str,
        offset: u64,
    ) -> Result<Response, RegistryError> {
        let cached = self.authorization.lock().get(&url.origin()).cloned();
        let response = self.send(method, url, path, offset, cached.as_ref()).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }

        match self.authorize(login, challenges(response.headers()), url).await? {
            // The cached token may have expired; retry with the new one.
            Some(new) if cached.as_ref() != Some(&new) => {
                self.authorization.lock().insert(url.origin(), new.clone());
                self.send(method, url, path, offset, Some(&new)).await
            }
            _ => Ok(response),
        }
    }

    async fn send(
        &self,
        method: &Method,
        url: &Url,
        path: &str,
        offset: u64,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, RegistryError> {
        let mut request = self.http.request(method.clone(), url.clone());
        if path.starts_with("manifests/") {
            request = request.header(ACCEPT, MANIFEST_MEDIA_TYPES);
        }
        if offset > 0 {
            request = request.header(RANGE, format!("bytes={offset}-"));
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }

        request.send().await.map_err(|error| RegistryError::transport(&self.endpoint.host, error))
    }

    /// Builds the `Authorization` header for the challenges. Returns `None` if none can be satisfied.
    async fn authorize(
        &self,
        login: &Login,
        challenges: Vec<Challenge>,
        url: &Url,
    ) -> Result<Option<HeaderValue>, RegistryError> {
        let value = if !login.registry_token.is_empty() {
            format!("Bearer {}", login.registry_token)
        } else {
            match challenges.into_iter().next() {
                Some(Challenge::Bearer { realm, service, scope }) => {
                    let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.repository_at(url)));
                    format!("Bearer {}", self.fetch_token(login, &realm, service, &scope).await?)
                }
                Some(Challenge::Basic) if !login.username.is_empty() => login.basic_auth_header(),
                _ => return Ok(None),
            }
        };

        let mut value = HeaderValue::try_from(value)
            .map_err(|_| RegistryError::protocol(&self.endpoint.host, ProtocolError::InvalidCredentials))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    /// The repository's name at `url`, which may differ after a redirect.
    fn repository_at<'a>(&'a self, url: &'a Url) -> &'a str {
        let redirected = !url.as_str().starts_with(&self.endpoint.base);
        let named = url.path().strip_prefix("/v2/").and_then(|path| path.rsplitn(3, '/').nth(2));
        named.filter(|_| redirected).unwrap_or(&self.endpoint.repository)
    }

    /// A token for the repository (distribution-spec, "token authentication").
    async fn fetch_token(
        &self,
        login: &Login,
        realm: &str,
        service: Option<String>,
        scope: &str,
    ) -> Result<String, RegistryError> {
        let failed = |source: TokenError| {
            RegistryError::protocol(&self.endpoint.host, ProtocolError::Token { realm: realm.to_owned(), source })
        };

        let address = Url::parse(realm).map_err(|error| failed(error.into()))?;
        self.check_target(&address).await?;
        if !login.is_empty() && address.scheme() != "https" && !self.endpoint.is_plain_http() {
            return Err(failed(TokenError::PlainHttp));
        }

        let host = address.host_str().unwrap_or_default().to_owned();
        let mut fields = vec![("scope", scope)];
        fields.extend(service.as_deref().map(|service| ("service", service)));
        let use_refresh_token = !login.identity_token.is_empty();
        let use_basic_auth = !use_refresh_token && !login.username.is_empty();
        if use_refresh_token {
            fields.extend([
                ("grant_type", "refresh_token"),
                ("client_id", "raftsman"),
                ("refresh_token", login.identity_token.as_str()),
            ]);
        } else if use_basic_auth {
            fields.push(("account", login.username.as_str()));
        }

        let realm_origin = address.origin();
        let request = |url: Url| match url.origin() == realm_origin {
            true if use_refresh_token => self.http.post(url).form(&fields),
            true if use_basic_auth => self.http.get(url).header(AUTHORIZATION, login.basic_auth_header()),
            _ => self.http.get(url),
        };
        let transport_error = |error| RegistryError::transport(&host, error);

        let first = if use_refresh_token { request(address) } else { request(address).query(&fields) };
        let mut response = first.send().await.map_err(transport_error)?;
        for _ in 0..MAX_REDIRECTS {
            let Some(next) = redirect_target(&response) else { break };
            self.check_target(&next).await?;
            response = request(next).send().await.map_err(transport_error)?;
        }

        if !response.status().is_success() {
            return Err(error_from_response(&host, response).await);
        }

        let token: Option<TokenResponse> =
            raftsman_util::go_json::from_slice(&read_limited(&host, response, MAX_TOKEN_BYTES).await?).ok();
        let token = token
            .and_then(|body| [body.token, body.access_token].into_iter().flatten().find(|token| !token.is_empty()));
        token.ok_or_else(|| failed(TokenError::NoToken))
    }
}

fn redirect_target(response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
    response.url().join(std::str::from_utf8(location.as_bytes()).ok()?).ok()
}
