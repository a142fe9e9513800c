//! `image` volumes: an image's files, read-only. The image is pulled and mounted before the pod's other volumes are set
//! up.

use crate::{Content, Volume, VolumeContext, VolumeError, used_volume_names};
use k8s_openapi::api::core::v1::{ImageVolumeSource, Pod};
use std::path::PathBuf;

pub(crate) struct ImageVolume;

/// Returns the image volumes that the pod's containers mount, by volume name.
pub fn images(pod: &Pod) -> Vec<(&str, &ImageVolumeSource)> {
    let mounted = used_volume_names(pod);
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let images = volumes.filter_map(|volume| Some((volume.name.as_str(), volume.image.as_ref()?)));
    images.filter(|(name, _)| mounted.contains(*name)).collect()
}

impl Volume for ImageVolume {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        Ok(context.dir.clone())
    }
}
