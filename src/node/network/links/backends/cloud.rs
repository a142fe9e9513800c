//! The `cloud` backend: the cloud network routes pod CIDRs. The leader maintains those routes, and nodes use their
//! default router.

use super::{Backend, BackendContext, PeerPath};
use crate::interface::{BackendError, PeerNode};
use raftsman_config::BackendName;

pub struct Cloud;

impl Backend for Cloud {
    fn name(&self) -> BackendName {
        BackendName::Cloud
    }

    fn path_to(&self, _: &BackendContext<'_>, _: &PeerNode) -> Result<PeerPath, BackendError> {
        Ok(PeerPath::default())
    }
}
