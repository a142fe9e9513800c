//! The settings of this host's store, for a running master and for offline operations alike.

use crate::{ConfigError, MasterError};
use raftsman_config::{HostConfig, MasterAddress, RaftProfile};
use raftsman_master_base::{DiskKeys, encrypted};
use raftsman_pki::HostCredentials;
use raftsman_state::level::{LEVEL, OLDEST_PEER};
use raftsman_store::{EncryptionConfig, MemberAddress, PeersFile, Profile, StoreConfig};
use std::net::SocketAddr;
use std::sync::Arc;

pub fn own_master(config: &HostConfig) -> Result<&MasterAddress, MasterError> {
    config.own_master().ok_or(MasterError::Config(ConfigError::NotAMaster))
}

/// The binary's level, capped by `levelAtMost`.
pub fn own_level(config: &HostConfig) -> u32 {
    config.level_at_most.map_or(LEVEL, |max_level| LEVEL.min(max_level))
}

/// Rejects a hold whose promise this binary cannot keep: it behaves as at level [`OLDEST_PEER`] on data of any lower one.
pub fn check_held_level(config: &HostConfig) -> Result<(), MasterError> {
    match config.level_at_most {
        Some(max_level) if max_level < OLDEST_PEER => {
            Err(MasterError::Config(ConfigError::LevelBelowWindow { max_level }))
        }
        _ => Ok(()),
    }
}

pub fn store_config(config: &HostConfig, tls: HostCredentials) -> Result<StoreConfig, MasterError> {
    check_held_level(config)?;

    let member_id = own_master(config)?.id;
    let member_address = |master: &MasterAddress| MemberAddress {
        id: master.id,
        name: master.name.clone(),
        address: SocketAddr::new(master.address, config.ports.peer),
    };
    let members = config.masters.iter().map(member_address).collect();

    let mut store = StoreConfig::new(&config.cluster_id, member_id, members, config.data_dir.join("store"), tls);
    store.joined = config.joined;
    if config.tiebreaker {
        store.make_tiebreaker();
    }

    // Kept in the PKI directory, so that it survives the loss of `store`.
    store.peers_file = Some(PeersFile::open(&config.pki.dir).map_err(MasterError::PeersFile)?);
    store.profile = match config.timing.raft {
        RaftProfile::Lan => Profile::Lan,
        RaftProfile::Wan => Profile::Wan,
    };
    store.lease_reads = config.timing.reads == raftsman_config::ReadMode::Lease;
    store.level = own_level(config);
    store.encryption = Some(EncryptionConfig {
        keys: Arc::new(DiskKeys::from_config(config)),
        resources: encrypted::resources(&config.encryption),
    });

    Ok(store)
}
