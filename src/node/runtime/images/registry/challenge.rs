//! Parses the `WWW-Authenticate` challenges of a registry.

use reqwest::header::{HeaderMap, WWW_AUTHENTICATE};

/// An authentication scheme that the registry accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    /// Username and password.
    Basic,
    /// A token from a token service.
    Bearer {
        /// URL of the token service.
        realm: String,
        service: Option<String>,
        scope: Option<String>,
    },
}

/// The supported challenges in the headers, bearer first.
pub(super) fn challenges(headers: &HeaderMap) -> Vec<Challenge> {
    let texts = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let offered = texts.filter_map(|text| http_auth::parse_challenges(text).ok()).flatten();
    let mut supported: Vec<Challenge> = offered
        .filter_map(|challenge| {
            let param = |name: &str| {
                let entry = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                entry.map(|(_, value)| value.to_unescaped()).filter(|value| !value.is_empty())
            };

            match challenge.scheme {
                scheme if scheme.eq_ignore_ascii_case("basic") => Some(Challenge::Basic),
                scheme if scheme.eq_ignore_ascii_case("bearer") => {
                    Some(Challenge::Bearer { realm: param("realm")?, service: param("service"), scope: param("scope") })
                }
                _ => None,
            }
        })
        .collect();

    supported.sort_by_key(|challenge| *challenge == Challenge::Basic);
    supported
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn bearer_is_preferred_over_basic() {
        let mut headers = HeaderMap::new();
        headers.append(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Registry\""));
        headers.append(
            WWW_AUTHENTICATE,
            HeaderValue::from_static(
                "Bearer realm=\"https://auth.example.com/token\",service=\"r\",scope=\"repository:a/b:pull\"",
            ),
        );
        headers.append(WWW_AUTHENTICATE, HeaderValue::from_static("Negotiate"));

        let text = |text: &str| Some(text.to_owned());
        let bearer = Challenge::Bearer {
            realm: "https://auth.example.com/token".to_owned(),
            service: text("r"),
            scope: text("repository:a/b:pull"),
        };

        assert_eq!(challenges(&headers), [bearer, Challenge::Basic]);
        assert_eq!(challenges(&HeaderMap::new()), []);
    }
}
