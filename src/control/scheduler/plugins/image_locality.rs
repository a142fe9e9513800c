//! The `ImageLocality` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/imagelocality/image_locality.go`.

use super::{MAX_NODE_SCORE, NodeEvaluator, Plugin, PreFilterResult};
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};

/// Smaller total sizes score zero.
const MIN_IMAGE_BYTES: i128 = 23 * 1024 * 1024;
/// The score is capped at this size per image.
const MAX_BYTES_PER_IMAGE: i128 = 1000 * 1024 * 1024;

/// Prefers nodes that have more of the pod's images.
pub struct ImageLocality;

/// The pod's images that some node has, each with the number of nodes that do.
struct Images<'a> {
    present: Vec<(&'a str, i128)>,
    image_count: i128,
    nodes: i128,
}

fn number(count: usize) -> i128 {
    i128::try_from(count).unwrap_or(i128::MAX)
}

impl Plugin for ImageLocality {
    fn name(&self) -> &'static str {
        "ImageLocality"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        let images = pod.placement.as_ref().map(|placement| &placement.images[..]).unwrap_or_default();
        let counted = images.iter().map(|image| (image.as_str(), number(index.nodes.with_image(image))));
        let present: Vec<(&str, i128)> = counted.filter(|(_, count)| *count > 0).collect();
        if present.is_empty() {
            return PreFilterResult::Skip;
        }
        PreFilterResult::evaluate(Images {
            present,
            image_count: number(images.len()),
            nodes: number(index.nodes.len()).max(1),
        })
    }

    fn should_requeue(&self, _pod: &PodInfo, _event: &ClusterEvent, _index: &Index) -> bool {
        false
    }
}

impl<'a> NodeEvaluator<'a> for Images<'a> {
    fn scores_preference(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        let max = MAX_BYTES_PER_IMAGE * self.image_count;
        let score = |node: &&NodeInfo| {
            // Images on few nodes count less, so that those nodes do not attract all pods.
            let size = |(image, count): &(&str, i128)| {
                Some(i128::from(*node.images.get(*image)?).max(0) * count.min(&self.nodes) / self.nodes)
            };
            let sum: i128 = self.present.iter().filter_map(size).sum();

            i64::try_from(
                (sum.clamp(MIN_IMAGE_BYTES, max) - MIN_IMAGE_BYTES) * i128::from(MAX_NODE_SCORE)
                    / (max - MIN_IMAGE_BYTES),
            )
            .unwrap_or(0)
        };

        Some(nodes.iter().map(score).collect())
    }
}
