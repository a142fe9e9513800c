//! The URLs of a bucket and its objects.

use crate::{Environment, S3Error, SettingsError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use raftsman_config::S3Config;
use url::Url;

/// Everything but the unreserved characters of RFC 3986, as signatures require.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Debug)]
pub(crate) struct Address {
    /// The bucket's URL, without a trailing slash.
    base: String,
    /// Scheme, host and port.
    pub(crate) endpoint: String,
    pub(crate) region: String,
}

impl Address {
    pub(crate) fn new(config: &S3Config, environment: Environment<'_>) -> Result<Self, SettingsError> {
        let or_environment = |value: &Option<String>, names: [&str; 2]| {
            value.clone().or_else(|| names.into_iter().find_map(environment))
        };
        let config = S3Config {
            endpoint: or_environment(&config.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
            region: or_environment(&config.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]),
            ..config.clone()
        };

        let problems = config.problems();
        if !problems.is_empty() {
            return Err(SettingsError::Invalid(problems));
        }

        let region = config.region.unwrap_or_else(|| "us-east-1".to_owned());
        // Amazon's wildcard certificate does not cover a name with dots, and a host name would lose its capitals.
        let is_dns_label = config.bucket.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
        let path_style = config.path_style.unwrap_or(config.endpoint.is_some() || !is_dns_label);
        let endpoint = config.endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));

        let invalid = |source| SettingsError::Endpoint { endpoint: endpoint.clone(), source };
        let mut url = Url::parse(&endpoint).map_err(invalid)?;
        if path_style {
            let path = format!("{}/{}", url.path().trim_end_matches('/'), config.bucket);
            url.set_path(&path);
        } else {
            let Some(host) = url.domain().map(|domain| format!("{}.{domain}", config.bucket)) else {
                return Err(SettingsError::NeedsPathStyle { endpoint });
            };
            url.set_host(Some(&host)).map_err(invalid)?;
        }

        let base = url.as_str().trim_end_matches('/').to_owned();
        Ok(Self { base, endpoint: url.origin().ascii_serialization(), region })
    }

    /// The URL of an object, or of the bucket if `key` is empty.
    pub(crate) fn url(&self, key: &str, query: &[(&str, &str)]) -> Result<Url, S3Error> {
        if key.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(S3Error::DotSegment(key.to_owned()));
        }

        let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        let path: Vec<String> = key.split('/').map(encode).collect();
        let url = if key.is_empty() { self.base.clone() } else { format!("{}/{}", self.base, path.join("/")) };
        let mut url = Url::parse(&url).map_err(|source| S3Error::InvalidUrl { url, source })?;

        let query: Vec<String> = query.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
        if !query.is_empty() {
            url.set_query(Some(&query.join("&")));
        }

        Ok(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(bucket: &str, endpoint: Option<&str>, path_style: Option<bool>) -> Result<String, S3Error> {
        let config =
            S3Config { bucket: bucket.into(), endpoint: endpoint.map(Into::into), path_style, ..S3Config::default() };
        let address = Address::new(&config, &|name| (name == "AWS_REGION").then(|| "eu-west-1".to_owned()))?;
        Ok(address.url("a b/c+", &[("prefix", "x/")])?.into())
    }

    #[test]
    fn names_the_bucket_in_the_host_or_the_path() {
        for (actual, base) in [
            (url("b", None, None), "https://b.s3.eu-west-1.amazonaws.com"),
            (url("b.c", None, None), "https://s3.eu-west-1.amazonaws.com/b.c"),
            (url("Old_b", None, None), "https://s3.eu-west-1.amazonaws.com/Old_b"),
            (url("b", Some("http://[::1]:9000/s3/"), None), "http://[::1]:9000/s3/b"),
            (url("b", Some("https://example.com"), Some(false)), "https://b.example.com"),
        ] {
            assert_eq!(actual.unwrap(), format!("{base}/a%20b/c%2B?prefix=x%2F"));
        }

        assert!(url("b", Some("http://10.0.0.1"), Some(false)).unwrap_err().to_string().contains("path style"));
        assert!(url("example.com/", None, None).unwrap_err().to_string().contains("not a bucket name"));
    }
}
