//! Restores a backup into this host's data directory.

use crate::store_config::store_config;
use crate::{MasterError, RangeMismatch};
use ipnet::IpNet;
use raftsman_backup::Reader;
use raftsman_config::{HostConfig, NetworkConfig, PerFamily};
use raftsman_pki::Pems;
use raftsman_store::RestoreSummary;
use serde::Deserialize;
use std::io::Read;

/// Makes this host, which must not have run yet, the first master of a new cluster with the backup's contents. The
/// other masters start with an empty DATA_DIR/store and replicate from it.
///
/// The cluster ID comes from the configuration. If it is the backup's, running nodes keep their pods; otherwise they
/// are rejected.
///
/// # Errors
/// The backup cannot be restored; nothing is changed in that case.
pub async fn restore<R: Read>(config: &HostConfig, reader: &mut Reader<R>) -> Result<RestoreSummary, MasterError> {
    check_ranges(&reader.manifest().network, &config.network).map_err(MasterError::Ranges)?;

    let pems = Pems::read(&config.pki)?;
    let store = store_config(config, pems.into())?;

    raftsman_store::restore(&store, reader).await.map_err(MasterError::Store)
}

/// The configured ranges must contain those of the backup: its Services and Nodes keep their addresses.
fn check_ranges(saved: &str, configured: &NetworkConfig) -> Result<(), Box<RangeMismatch>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Ranges {
        pod_cidr: PerFamily<IpNet>,
        service_cidr: PerFamily<IpNet>,
    }

    // A backup need not record them.
    let Ok(ranges) = serde_json::from_str::<Ranges>(saved) else { return Ok(()) };
    for (field, saved, configured) in [
        ("podCidr", ranges.pod_cidr, configured.pod_cidr),
        ("serviceCidr", ranges.service_cidr, configured.service_cidr),
    ] {
        if !saved.iter().all(|saved| configured.iter().any(|range| range.contains(saved))) {
            return Err(Box::new(RangeMismatch { field, configured, saved }));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_backup::{Manifest, write_view};
    use raftsman_state::State;
    use serde_json::json;

    #[tokio::test]
    async fn a_backup_with_other_ranges_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let config: HostConfig = serde_json::from_value(json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master"], "address": "10.0.0.1",
            "dataDir": directory.path(), "pki": { "dir": directory.path().join("pki") },
            "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        }))
        .unwrap();
        let saved = |pods: &str, services: &str| json!({ "podCidr": pods, "serviceCidr": services }).to_string();
        let manifest = Manifest { network: saved("10.244.0.0/16", "10.97.0.0/16"), ..Manifest::default() };
        let file = write_view(Vec::new(), manifest, &State::default().view(), &[], None).unwrap().0;
        let error = restore(&config, &mut Reader::open(&file[..], None).unwrap()).await.unwrap_err().to_string();
        assert!(error.contains("network.serviceCidr") && error.contains("10.97.0.0/16"), "{error}");

        assert!(check_ranges(&saved("10.244.0.0/16,fd00::/56", "10.96.0.0/16"), &config.network).is_err());
        for accepted in [json!(config.network).to_string(), saved("10.244.0.0/17", "10.96.0.0/24"), String::new()] {
            check_ranges(&accepted, &config.network).unwrap();
        }
    }
}
