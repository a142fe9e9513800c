//! The upgrade window between masters: finds masters that this release cannot run with, and says what to do.
//!
//! [`check_window`] keeps a host from starting beside them, before it has written anything. It cannot see a master that
//! is down or cut off at that moment, so safety rests on the store, which exchanges nothing with such masters.
//! [`WindowMonitor`] explains that to the operator, and tells the store when a cluster turns out to be within the window.

mod survey;

use crate::MasterError;
use crate::store_config::check_held_level;
use parking_lot::Mutex;
use raftsman_config::HostConfig;
use raftsman_master_base::{WarningSource, host_of};
use raftsman_pki::HostCredentials;
use raftsman_pki::Pems;
use raftsman_state::level::{OLDEST_PEER, cluster_level};
use raftsman_state::store::Store as _;
use raftsman_store::{PeersFile, RaftStore, SavedPeers};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use survey::{OtherMaster, survey};

const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// Checks that this host's master may start beside the masters that are running. Writes nothing.
///
/// # Errors
/// The level is held below the window, or a running master is outside it. Other problems, such as unreadable keys, are
/// left for the master to report, so that they do not stop a node on the same host.
pub async fn check_window(config: &HostConfig) -> Result<(), MasterError> {
    check_held_level(config)?;

    let Ok(pems) = Pems::read(&config.pki) else { return Ok(()) };
    let saved = saved_peers(config);

    // An old master that returns to an upgraded cluster must not keep the others from restarting.
    if saved.as_ref().is_some_and(|saved| saved.is_within_window) {
        return Ok(());
    }

    let masters = other_masters(config, known_masters(config, saved));
    survey(&pems, masters).await.verdict().map_err(MasterError::Window)
}

/// Asks the masters that the store admits only with this release which one they run.
#[derive(Default)]
pub struct WindowMonitor {
    warnings: Mutex<Vec<String>>,
}

impl WindowMonitor {
    pub async fn run(&self, config: &HostConfig, credentials: &HostCredentials, store: &RaftStore) -> Infallible {
        let known_at_start = known_masters(config, saved_peers(config));

        loop {
            let members = store.members().borrow().clone();
            let is_below_window = cluster_level(&store.view()) < OLDEST_PEER;

            // A master with an empty disk knows no members yet.
            let mut masters = if is_below_window { known_at_start.clone() } else { BTreeMap::new() };
            for member in &members.all {
                masters.extend(host_of(&member.address).map(|address| (member.id, (member.name.clone(), address))));
            }
            masters.retain(|id, _| !store.admits_oldest_release(*id));

            let found = survey(&credentials.current(), other_masters(config, masters)).await;
            if found.is_within_window() {
                store.confirm_cluster_level();
            }

            if is_below_window {
                self.report(found.problems().iter().map(ToString::to_string).collect());
            } else {
                self.report(found.excluded());
            }

            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    }

    fn report(&self, problems: Vec<String>) {
        let mut warnings = self.warnings.lock();
        for problem in problems.iter().filter(|problem| !warnings.contains(problem)) {
            tracing::error!("{problem}");
        }

        *warnings = problems;
    }
}

impl WarningSource for WindowMonitor {
    fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }
}

/// Names and addresses by member ID.
type Masters = BTreeMap<u64, (String, IpAddr)>;

/// The store reports a damaged file when it needs it.
fn saved_peers(config: &HostConfig) -> Option<SavedPeers> {
    PeersFile::open(&config.pki.dir).ok()?.read(&config.cluster_id).ok()?
}

/// The masters in the configuration, and those that have joined since it was written.
fn known_masters(config: &HostConfig, saved: Option<SavedPeers>) -> Masters {
    let configured = config.masters.iter().map(|master| (master.id, (master.name.clone(), master.address)));
    let saved = saved.into_iter().flat_map(|saved| saved.masters);

    configured.chain(saved.filter_map(|master| Some((master.id, (master.name, host_of(&master.address)?))))).collect()
}

fn other_masters(config: &HostConfig, masters: Masters) -> Vec<OtherMaster> {
    let others = masters.into_values().filter(|(name, _)| *name != config.name);

    others.map(|(name, address)| OtherMaster { name, api: SocketAddr::new(address, config.ports.api) }).collect()
}
