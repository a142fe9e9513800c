//! `storage.k8s.io/v1`: the kinds used by CSI drivers.

mod attachment;
mod attributes;
mod capacity;
mod driver;
mod node;
#[cfg(test)]
mod tests;

pub use attachment::VolumeAttachment;
pub use attributes::VolumeAttributesClass;
pub use capacity::CsiStorageCapacity;
pub use driver::CsiDriver;
pub use node::CsiNode;

use crate::kind::{KindInfo, Subresource};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const MAX_DRIVER_NAME_LEN: usize = 63;

const fn info(kind: &'static str, plural: &'static str, singular: &'static str) -> KindInfo {
    KindInfo {
        group: "storage.k8s.io",
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    }
}

const fn with_status(info: KindInfo) -> KindInfo {
    KindInfo { subresources: &[Subresource::Status], ..info }
}

/// Validates a required CSI driver name.
pub fn validate_driver_name(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    let mut causes = invalid_each(path, name, format::dns_subdomain(&name.to_lowercase()));
    if name.len() > MAX_DRIVER_NAME_LEN {
        causes.insert(0, Cause::too_long(path, MAX_DRIVER_NAME_LEN));
    }
    causes
}
