//! Asks other masters for their release and cluster level.
//!
//! It asks their API servers, because the peer port of the oldest supported release does not report the level.

use futures::future::join_all;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use raftsman_api::release::{self, OLDEST_LEVEL, OLDEST_RELEASE, OutsideWindow};
use raftsman_pki::Pems;
use raftsman_util::tls::{Identity, Trust, client_config};
use raftsman_util::{http1, task};
use rustls::pki_types::ServerName;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// For all requests to one master. A host whose peer is down starts this much later, until its cluster is within the window.
const TIMEOUT: Duration = Duration::from_secs(2);

const MAX_RESPONSE_BYTES: usize = 1 << 20;

type QueryError = Box<dyn Error + Send + Sync>;

pub struct OtherMaster {
    pub name: String,
    pub api: SocketAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Release {
    TooOld,
    /// The oldest supported one, which takes part only once the cluster has reached its level.
    Oldest {
        cluster_level: u32,
    },
    /// It takes part at any cluster level.
    Current,
}

/// The names and releases of the masters that responded.
pub struct Survey(Vec<(String, Release)>);

impl Survey {
    /// Whether a master of the oldest supported release has seen the cluster reach its level. One is enough, because the
    /// level never falls; the others are behind.
    pub fn is_within_window(&self) -> bool {
        let has_reached =
            |release| matches!(release, Release::Oldest { cluster_level } if cluster_level >= OLDEST_LEVEL);
        self.0.iter().any(|(_, release)| has_reached(*release))
    }

    /// Why this master cannot run with some of the others.
    pub fn problems(&self) -> Vec<OutsideWindow> {
        let mut too_old = Vec::new();
        let mut held = Vec::new();

        for (name, release) in &self.0 {
            let host = format!("master {name}");
            match *release {
                Release::TooOld => too_old.push(OutsideWindow::HostTooOld { host }),
                // A master with an empty disk reports no level, and may need this one to get its data back.
                Release::Oldest { cluster_level } if cluster_level > 0 && !self.is_within_window() => {
                    held.push(OutsideWindow::LevelTooLow { host, level: cluster_level });
                }
                Release::Oldest { .. } | Release::Current => {}
            }
        }

        // An old master is the reason for a low level.
        if too_old.is_empty() { held } else { too_old }
    }

    /// What to do about the masters that a cluster within the window has left behind.
    pub fn excluded(&self) -> Vec<String> {
        let older = self.0.iter().filter(|(_, release)| *release != Release::Current);

        older
            .map(|(name, _)| {
                format!(
                    "master {name} is excluded, because the cluster was upgraded without it: install this release on it"
                )
            })
            .collect()
    }

    /// Whether this master may start.
    pub fn verdict(&self) -> Result<(), OutsideWindow> {
        match self.problems().into_iter().next() {
            Some(problem) if !self.is_within_window() => Err(problem),
            _ => Ok(()),
        }
    }
}

pub async fn survey(pems: &Pems, masters: Vec<OtherMaster>) -> Survey {
    let responses = join_all(masters.into_iter().map(async |master| {
        let response = tokio::time::timeout(TIMEOUT, query_release(pems, &master)).await;

        match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(release) => Some((master.name, release)),
            Err(error) => {
                tracing::debug!(master = master.name, %error, "failed to ask a master for its release");
                None
            }
        }
    }));

    Survey(responses.await.into_iter().flatten().collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    cluster_level: u32,
}

async fn query_release(pems: &Pems, master: &OtherMaster) -> Result<Release, QueryError> {
    let Version { git_version } = get(pems, master, "/version").await?;
    if release::is_too_old(&git_version) {
        return Ok(Release::TooOld);
    }
    if release::is_before(OLDEST_RELEASE, &git_version) {
        return Ok(Release::Current);
    }

    let Status { cluster_level } = get(pems, master, "/raftsman/v1/status").await?;
    Ok(Release::Oldest { cluster_level })
}

async fn get<T: DeserializeOwned>(pems: &Pems, master: &OtherMaster, path: &str) -> Result<T, QueryError> {
    let identity = Identity { certificate: pems.certificate.as_bytes(), key: pems.key.as_bytes() };
    let tls = client_config(Trust::CaBundle(pems.ca.as_bytes()), Some(identity), &[])?;

    let stream = TcpStream::connect(master.api).await?;
    let stream = TlsConnector::from(Arc::new(tls)).connect(ServerName::try_from(master.name.clone())?, stream).await?;
    let (mut sender, connection) = http1::handshake(stream).await?;
    let _connection = task::spawn(connection);

    // A master's certificate has no permissions of its own, but is trusted as a front proxy. This group needs no RBAC
    // objects, which a master without data lacks.
    let request = Request::get(path)
        .header(header::HOST, master.api.to_string())
        .header("x-remote-user", "raftsman:upgrade-window")
        .header("x-remote-group", "system:masters")
        .body(Full::default())?;

    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("{path}: {}", response.status()).into());
    }

    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await?;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD: Release = Release::Oldest { cluster_level: OLDEST_LEVEL - 1 };
    const RAISED: Release = Release::Oldest { cluster_level: OLDEST_LEVEL };

    fn found(releases: &[Release]) -> Survey {
        Survey((2..).zip(releases).map(|(id, release)| (format!("m{id}"), *release)).collect())
    }

    #[test]
    fn master_starts_alone_and_within_the_window() {
        for releases in [&[][..], &[Release::Current], &[RAISED, Release::Current], &[HELD, RAISED]] {
            assert_eq!(found(releases).verdict(), Ok(()), "{releases:?}");
            assert_eq!(found(releases).problems(), [], "{releases:?}");
        }
    }

    #[test]
    fn master_with_an_empty_disk_keeps_no_other_from_starting() {
        assert_eq!(found(&[Release::Oldest { cluster_level: 0 }, Release::Current]).verdict(), Ok(()));
    }

    #[test]
    fn old_master_is_named_before_the_level_that_it_holds() {
        let too_old = OutsideWindow::HostTooOld { host: "master m3".into() };
        assert_eq!(found(&[HELD, Release::TooOld]).verdict(), Err(too_old.clone()));
        assert_eq!(found(&[Release::Current, Release::TooOld]).verdict(), Err(too_old));
    }

    #[test]
    fn oldest_release_below_its_level_is_outside_the_window() {
        let held = OutsideWindow::LevelTooLow { host: "master m2".into(), level: OLDEST_LEVEL - 1 };
        assert_eq!(found(&[HELD, Release::Current]).verdict(), Err(held));
    }

    #[test]
    fn old_master_is_only_a_warning_in_a_cluster_within_the_window() {
        let survey = found(&[RAISED, Release::TooOld]);
        assert_eq!(survey.verdict(), Ok(()));
        assert_eq!(survey.problems(), [OutsideWindow::HostTooOld { host: "master m3".into() }]);
    }

    #[test]
    fn master_that_was_left_behind_needs_only_this_release() {
        let excluded = found(&[Release::Current, Release::TooOld]).excluded();
        assert!(matches!(&excluded[..], [only] if only.starts_with("master m3 is excluded")), "{excluded:?}");
    }

    #[test]
    fn the_store_and_the_commands_agree_on_the_window() {
        assert_eq!(OLDEST_LEVEL, raftsman_state::level::OLDEST_PEER);
    }
}
