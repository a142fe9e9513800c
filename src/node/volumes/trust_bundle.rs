//! `clusterTrustBundle` of a projected volume.

use crate::content::{clean_path, mode};
use crate::{Content, File, MissingObject, VolumeError};
use k8s_openapi::api::certificates::v1beta1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use pem::{EncodeConfig, LineEnding, Pem};
use raftsman_apimachinery::selector::Selector;
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;

/// Builds a file with the deduplicated trust anchors of the selected bundles, without any text between the PEM blocks.
pub(crate) fn file(
    source: &ClusterTrustBundleProjection,
    default: Option<i32>,
    cache: &ObjectCache,
) -> Result<Content, VolumeError> {
    let selector = source.label_selector.as_ref().and_then(|selector| Selector::from_label_selector(selector).ok());
    let is_selected = |name: &String, bundle: &ClusterTrustBundle| match &source.name {
        Some(wanted) => wanted == name,
        None => {
            let label = |key: &str| bundle.metadata.labels.as_ref()?.get(key).map(String::as_str);
            bundle.spec.signer_name == source.signer_name
                && selector.as_ref().is_some_and(|selector| selector.matches(label))
        }
    };

    let bundles = cache.trust_bundles().filter(|(name, bundle)| is_selected(name, bundle));
    let blocks = bundles.flat_map(|(_, bundle)| pem::parse_many(&bundle.spec.trust_bundle).unwrap_or_default());
    let anchors: BTreeSet<Vec<u8>> = blocks.map(Pem::into_contents).collect();
    if anchors.is_empty() && source.optional != Some(true) {
        let missing = match &source.name {
            Some(name) => MissingObject::TrustBundle { name: name.clone() },
            None => MissingObject::TrustBundleOfSigner { signer: source.signer_name.clone().unwrap_or_default() },
        };
        return Err(missing.into());
    }

    let blocks: Vec<Pem> = anchors.into_iter().map(|der| Pem::new("CERTIFICATE", der)).collect();
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let data = blocks.iter().flat_map(|block| pem::encode_config(block, config).into_bytes()).collect();
    Ok(Content::from([(clean_path(&source.path)?, File { data, mode: mode(None, default), user: None })]))
}
