//! Front proxy (request header) authentication: a master that forwards a request names its user in headers.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authentication/request/headerrequest/requestheader.go`.

use super::authenticate::CredentialError;
use super::{Authenticator, AuthnError, AuthnRequest, UserInfo};
use http::HeaderMap;
use percent_encoding::percent_decode_str;

/// The group that only masters' certificates have.
const PROXY_GROUP: &str = "raftsman:masters";
/// The identity headers, as upstream's front proxy sends them.
pub(crate) const USER_HEADER: &str = "x-remote-user";
/// Repeated for each group.
pub(crate) const GROUP_HEADER: &str = "x-remote-group";
pub(crate) const EXTRA_HEADER_PREFIX: &str = "x-remote-extra-";

/// Trusts the identity headers of requests from masters.
pub(super) struct FrontProxy;

fn header_values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = String> + use<'a> {
    let all: Vec<_> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).map(str::to_owned).collect();
    all.into_iter()
}

impl Authenticator for FrontProxy {
    fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError> {
        let proxy = request.certificate.as_ref().ok().filter(|proxy| proxy.is_in_group(PROXY_GROUP));
        let proxy = proxy.ok_or(AuthnError::NoCredentials)?;

        let name = header_values(request.headers, USER_HEADER).next().ok_or(AuthnError::NoCredentials)?;
        if name.is_empty() {
            return Err(AuthnError::rejected(CredentialError::EmptyForwardedUser { proxy: proxy.name.clone() }));
        }

        let mut user = UserInfo::new(name, header_values(request.headers, GROUP_HEADER));
        for header in request.headers.keys().filter(|header| header.as_str().starts_with(EXTRA_HEADER_PREFIX)) {
            let key = header.as_str().trim_start_matches(EXTRA_HEADER_PREFIX);
            let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
            user.extra.insert(key, header_values(request.headers, header.as_str()).collect());
        }

        Ok(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::View;

    #[test]
    fn trusts_identity_headers_only_from_masters() {
        let mut headers = HeaderMap::new();
        headers.insert(USER_HEADER, http::HeaderValue::from_static("alice"));
        headers.append(GROUP_HEADER, http::HeaderValue::from_static("dev"));
        let view = View::default();
        let authenticate = |group: &str| {
            let certificate = Ok(UserInfo::new("someone", [group.to_owned()]));
            FrontProxy.authenticate(&AuthnRequest { certificate: &certificate, headers: &headers, view: &view, now: 0 })
        };
        let user = authenticate(PROXY_GROUP).unwrap_or_default();
        assert!(user.name == "alice" && user.is_in_group("dev") && user.is_in_group("system:authenticated"));
        assert!(matches!(authenticate("system:masters"), Err(AuthnError::NoCredentials)));
    }
}
