//! The `host-gw` backend: all nodes share one link, and each node is the gateway to its pods.

use super::{Backend, BackendContext, PeerPath, PeerRoute};
use crate::interface::{BackendError, IpFamily, PeerNode};
use raftsman_config::BackendName;

pub struct HostGw;

impl Backend for HostGw {
    fn name(&self) -> BackendName {
        BackendName::HostGw
    }

    fn path_to(&self, context: &BackendContext<'_>, peer: &PeerNode) -> Result<PeerPath, BackendError> {
        // One route per IP family that both nodes have.
        let hops = context.families.iter().filter_map(|config| {
            let router = peer.ips.iter().copied().find(|ip| IpFamily::of(*ip) == config.family)?;
            Some(PeerRoute::new(config, peer.pod_cidr(config.family)?, Some(router)))
        });
        Ok(PeerPath { routes: hops.collect(), ..PeerPath::default() })
    }
}
