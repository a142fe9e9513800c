//! One host, asked in one name.

use super::answer::{Failure, read, refusal};
use super::challenge::{Challenge, challenges};
use super::keyring::Candidate;
use super::login::Login;
use super::route::Endpoint;
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_RANGE, HeaderValue, LOCATION, RANGE};
use reqwest::{Client, Method, Response, StatusCode};
use serde::Deserialize;
use std::collections::HashMap;
use url::{Origin, Url};

/// What is understood here, and may be an image.
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";
/// Registries take none that are longer.
const MOST_MANIFEST: usize = 4 << 20;
const MOST_CONFIG: usize = 16 << 20;
const MOST_TOKEN: usize = 1 << 20;
const MAX_REDIRECTS: usize = 10;
const DIGEST: &str = "docker-content-digest";

/// A host with what it was shown.
pub(crate) struct Session {
    http: Client,
    pub(crate) endpoint: Endpoint,
    /// In whose name. `None`: in nobody's.
    pub(crate) candidate: Option<Candidate>,
    /// `Authorization` headers; each is sent only to the origin that asked for it.
    authorization: Mutex<HashMap<Origin, HeaderValue>>,
}

/// Content that is coming.
pub(crate) struct Body {
    /// Where in the content it begins.
    pub from: u64,
    answer: Response,
    host: String,
}

impl Body {
    /// The next piece; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        self.answer.chunk().await.map_err(|error| Failure::broken(&self.host, error))
    }
}

/// What a token service gives.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Session {
    pub(crate) fn new(http: Client, endpoint: Endpoint, candidate: Option<Candidate>) -> Self {
        Self { http, endpoint, candidate, authorization: Mutex::default() }
    }

    /// The digest of what a tag or digest stands for, and its content if it came along.
    pub(crate) async fn find(&self, name: &str) -> Result<(String, Option<Bytes>), Failure> {
        // Registries that count pulls do not count this.
        let answer = self.ask(Method::HEAD, &format!("manifests/{name}"), 0).await?;
        let digest = answer.headers().get(DIGEST).and_then(|digest| digest.to_str().ok());
        if let (true, Some(digest)) = (answer.status().is_success(), digest)
            && crate::images::reference::image_id(digest).is_some()
        {
            return Ok((digest.to_owned(), None));
        }
        // Only this answer has words.
        let content = self.manifest(name).await?;
        Ok((format!("sha256:{}", crate::hex::sha256(&content)), Some(content)))
    }

    /// A manifest or an index, by tag or digest. Whoever knows the digest compares it.
    pub(crate) async fn manifest(&self, name: &str) -> Result<Bytes, Failure> {
        let answer = self.ask(Method::GET, &format!("manifests/{name}"), 0).await?;
        match answer.status().is_success() {
            true => read(&self.endpoint.host, answer, MOST_MANIFEST).await,
            false => Err(refusal(&self.endpoint.host, answer).await),
        }
    }

    /// An image's configuration, by its digest. Whoever knows the digest compares it.
    pub(crate) async fn config(&self, digest: &str) -> Result<Bytes, Failure> {
        let answer = self.ask(Method::GET, &format!("blobs/{digest}"), 0).await?;
        match answer.status().is_success() {
            true => read(&self.endpoint.host, answer, MOST_CONFIG).await,
            false => Err(refusal(&self.endpoint.host, answer).await),
        }
    }

    /// Content by its digest, from this byte on if the host can do that.
    pub(crate) async fn blob(&self, digest: &str, from: u64) -> Result<Body, Failure> {
        let answer = self.ask(Method::GET, &format!("blobs/{digest}"), from).await?;
        let host = self.endpoint.host.clone();
        let from = match answer.status() {
            StatusCode::PARTIAL_CONTENT => {
                let range = answer.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
                let begin = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.parse().ok());
                if begin != Some(from) {
                    return Err(Failure::new(&host, format!("asked for {digest} from byte {from}, it sent {range:?}")));
                }
                from
            }
            status if status.is_success() => 0,
            _ => return Err(refusal(&host, answer).await),
        };
        Ok(Body { from, answer, host })
    }

    /// Sends a request and follows its redirects.
    async fn ask(&self, method: Method, what: &str, from: u64) -> Result<Response, Failure> {
        let host = &self.endpoint.host;
        let mut url = Url::parse(&self.endpoint.url(what)).map_err(|error| Failure::new(host, error))?;
        let registry = url.origin();
        for _ in 0..=MAX_REDIRECTS {
            // The credentials are the registry's: any other host is asked anonymously.
            let own = self.candidate.as_ref().filter(|_| url.origin() == registry);
            let login = own.map(|candidate| candidate.login.clone()).unwrap_or_default();
            let response = self.authenticated(&method, &url, &login, what, from).await?;
            match redirect_target(&response) {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        Err(Failure::new(host, "too many redirects"))
    }

    /// Sends one request, and again with credentials if the host demands them.
    async fn authenticated(
        &self,
        method: &Method,
        url: &Url,
        login: &Login,
        what: &str,
        from: u64,
    ) -> Result<Response, Failure> {
        let shown = self.authorization.lock().get(&url.origin()).cloned();
        let answer = self.send(method, url, what, from, shown.as_ref()).await?;
        if answer.status() != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        match self.authorize(login, challenges(answer.headers()), url).await? {
            // Tokens end: a new one may do.
            Some(new) if shown.as_ref() != Some(&new) => {
                self.authorization.lock().insert(url.origin(), new.clone());
                self.send(method, url, what, from, Some(&new)).await
            }
            _ => Ok(answer),
        }
    }

    async fn send(
        &self,
        method: &Method,
        url: &Url,
        what: &str,
        from: u64,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, Failure> {
        let mut request = self.http.request(method.clone(), url.clone());
        if what.starts_with("manifests/") {
            request = request.header(ACCEPT, MANIFESTS);
        }
        if from > 0 {
            request = request.header(RANGE, format!("bytes={from}-"));
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        request.send().await.map_err(|error| Failure::broken(&self.endpoint.host, error))
    }

    /// What to show, by what the host wants. `None`: there is nothing that it could want.
    async fn authorize(
        &self,
        login: &Login,
        wanted: Vec<Challenge>,
        url: &Url,
    ) -> Result<Option<HeaderValue>, Failure> {
        let value = if !login.registry_token.is_empty() {
            format!("Bearer {}", login.registry_token)
        } else {
            match wanted.into_iter().next() {
                Some(Challenge::Bearer { realm, service, scope }) => {
                    let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.repository_at(url)));
                    format!("Bearer {}", self.token(login, &realm, service, &scope).await?)
                }
                Some(Challenge::Basic) if !login.username.is_empty() => login.basic(),
                _ => return Ok(None),
            }
        };
        let mut value = HeaderValue::try_from(value)
            .map_err(|_| Failure::new(&self.endpoint.host, "credentials have a line break"))?;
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
    async fn token(&self, login: &Login, realm: &str, service: Option<String>, scope: &str) -> Result<String, Failure> {
        let failed = |why: String| Failure::new(&self.endpoint.host, format!("asks for a token of {realm:?}: {why}"));
        let address = Url::parse(realm).map_err(|error| failed(error.to_string()))?;
        if !login.is_empty() && address.scheme() != "https" && !self.endpoint.is_plain() {
            return Err(failed("credentials are sent over https only".to_owned()));
        }
        let host = address.host_str().unwrap_or_default().to_owned();
        let mut fields = vec![("scope", scope)];
        fields.extend(service.as_deref().map(|service| ("service", service)));
        let refreshes = !login.identity_token.is_empty();
        let logs_in = !refreshes && !login.username.is_empty();
        if refreshes {
            fields.extend([
                ("grant_type", "refresh_token"),
                ("client_id", "raftsman"),
                ("refresh_token", login.identity_token.as_str()),
            ]);
        } else if logs_in {
            fields.push(("account", login.username.as_str()));
        }
        let realm_origin = address.origin();
        let request = |url: Url| match url.origin() == realm_origin {
            true if refreshes => self.http.post(url).form(&fields),
            true if logs_in => self.http.get(url).header(AUTHORIZATION, login.basic()),
            _ => self.http.get(url),
        };
        let broken = |error| Failure::broken(&host, error);
        let first = if refreshes { request(address) } else { request(address).query(&fields) };
        let mut answer = first.send().await.map_err(broken)?;
        for _ in 0..MAX_REDIRECTS {
            let Some(next) = redirect_target(&answer) else { break };
            answer = request(next).send().await.map_err(broken)?;
        }
        if !answer.status().is_success() {
            return Err(refusal(&host, answer).await);
        }
        let token: Option<Token> = serde_json::from_slice(&read(&host, answer, MOST_TOKEN).await?).ok();
        let token = token.and_then(|given| given.token.or(given.access_token)).filter(|token| !token.is_empty());
        token.ok_or_else(|| failed("it gave none".to_owned()))
    }
}

fn redirect_target(response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
    response.url().join(std::str::from_utf8(location.as_bytes()).ok()?).ok()
}
