//! Who sends a request.

use super::{Access, Request, UserInfo, hosts};
use http::HeaderMap;
use raftsman_api::config::AnonymousConfig;
use raftsman_state::View;
use std::time::{SystemTime, UNIX_EPOCH};

/// Why nobody is known to have sent a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unknown {
    /// It shows nothing of its sender.
    Nameless,
    /// What it shows proves nobody: why, for the log.
    Refused(String),
}

impl Access {
    /// Who sends a request: the first way that finds somebody decides.
    ///
    /// # Errors
    /// Why nobody is known.
    pub fn authenticate(&self, request: &Request<'_>) -> Result<UserInfo, Unknown> {
        let reduced = request.certificate.as_ref().ok().and_then(|user| hosts::without_lost_roles(request.view, user));
        let reduced = reduced.map(|user| user.map_err(|rejection| Unknown::Refused(rejection.to_string())));
        let request = &Request { certificate: reduced.as_ref().unwrap_or(request.certificate), ..*request };
        let mut why = Unknown::Nameless;
        for authenticator in &self.authenticators {
            match authenticator.authenticate(request) {
                Some(Ok(user)) => return Ok(user),
                Some(Err(other)) => why = Unknown::Refused(other),
                None => {}
            }
        }
        Err(why)
    }

    /// Who sends a request for a path, over a connection that proves this; `system:anonymous` is who says nothing of themselves, where
    /// they may.
    ///
    /// # Errors
    /// Why nobody is known.
    pub(crate) async fn sender(
        &self,
        view: View,
        certificate: &Result<UserInfo, Unknown>,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<UserInfo, Unknown> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let request = Request { certificate, headers, view: &view, now: i64::try_from(now).unwrap_or(i64::MAX) };
        match self.authenticate(&request) {
            Err(Unknown::Nameless) if is_open(self.anonymous.as_ref(), path) => Ok(UserInfo::anonymous()),
            Err(Unknown::Refused(_)) if self.bearers.learn(headers).await => self.authenticate(&request),
            found => found,
        }
    }
}

/// Who says nothing may ask for the path.
fn is_open(config: Option<&AnonymousConfig>, path: &str) -> bool {
    config.is_none_or(|config| {
        config.enabled && (config.conditions.is_empty() || config.conditions.iter().any(|one| one.path == path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::config::AnonymousCondition;

    #[test]
    fn who_says_nothing_may_ask_where_the_configuration_says_so() {
        let config = |enabled: bool, paths: &[&str]| AnonymousConfig {
            enabled,
            conditions: paths.iter().map(|path| AnonymousCondition { path: (*path).to_owned() }).collect(),
        };
        assert!(is_open(None, "/api"));
        assert!(is_open(Some(&config(true, &[])), "/api"));
        assert!(!is_open(Some(&config(false, &[])), "/api"));
        let livez = config(true, &["/livez"]);
        assert!(
            is_open(Some(&livez), "/livez") && !is_open(Some(&livez), "/livez/ping") && !is_open(Some(&livez), "/")
        );
    }
}
