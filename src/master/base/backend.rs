//! Reads the settings of the pod network backend that the leader has published.

use raftsman_api::backend::{BACKEND, Backend, SETTINGS_RESOURCE};
use raftsman_config::NetworkConfig;
use raftsman_state::{Key, Resource, View};

pub fn settings_key() -> Key {
    Key::new(&Resource::from(SETTINGS_RESOURCE), "", BACKEND)
}

/// `None` for a cluster that may be new. Defaults are not stored, so restored data without settings has the defaults.
///
/// # Errors
/// The stored settings are unreadable.
pub fn stored_settings(view: &View) -> Result<Option<Backend>, serde_json::Error> {
    match view.get(&settings_key()) {
        Some(stored) => serde_json::from_slice(&stored.json()).map(Some),
        None => Ok((view.epoch() > 0).then(Backend::default)),
    }
}

/// The cluster's settings under a leader with this configuration, which alone decides if the stored ones are unreadable.
pub fn effective_settings(view: &View, network: &NetworkConfig) -> Backend {
    Backend::resolve(network, stored_settings(view).ok().flatten())
}
