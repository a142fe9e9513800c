//! Resolves and pulls the images for a pod's containers and image volumes.
//!
//! Mirrors Kubernetes' pkg/kubelet/images/image_manager.go.

use super::handle::PodHandle;
use super::{WorkerContext, WorkerEvent};
use crate::images::{PodImages, PullSecrets, pull_secrets};
use crate::plan::{EventMessage, ImageState, PodWorkerState, Retry, pull_delay};
use crate::span::spawn_in_span;
use crate::spec::{image_reference, with_default_tag};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::Containers;
use raftsman_node_volumes::{self as volumes, VolumeError};
use raftsman_runtime::interface::{Images, PullSecret, ResolvedImage, RuntimeError};
use raftsman_util::panic_guard::try_catch_async;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An image that is now present on the node.
#[derive(Debug)]
pub struct PulledImage {
    pub image: ResolvedImage,
    /// `None` if no pull was needed.
    pub pull_duration: Option<Duration>,
}

/// Why an image is not present.
#[derive(Debug)]
pub enum ImageError {
    /// No pull is known to have been attempted.
    Lookup(RuntimeError),
    Pull(RuntimeError),
}

impl ImageError {
    fn into_source(self) -> RuntimeError {
        match self {
            Self::Lookup(source) | Self::Pull(source) => source,
        }
    }
}

/// Gets the images of the pod's containers in the background.
pub struct ImagePuller {
    handle: Arc<PodHandle>,
    cache: Arc<RwLock<ObjectCache>>,
    images: Arc<PodImages>,
    metrics: Arc<OperationMetrics>,
}

impl ImagePuller {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            cache: Arc::clone(&context.cache),
            images: Arc::clone(&context.images),
            metrics: Arc::clone(&context.metrics),
        }
    }

    pub fn ensure(&self, state: &mut PodWorkerState, pod: &Arc<Pod>, name: String) {
        let Some((_, container)) = Containers::find(pod, &name) else {
            return;
        };
        if is_in_progress(state, &name) {
            return;
        }

        let reference = image_reference(container);
        let image_name = container.image.clone().unwrap_or_default();
        let policy = container.image_pull_policy.clone().unwrap_or_else(|| default_policy(&reference).to_owned());

        // Keep earlier failures, so that the backoff continues.
        let last_failure = match state.images.insert(name.clone(), ImageState::InProgress) {
            Some(ImageState::Failed(retry)) => Some(retry),
            _ => None,
        };
        if let Some(last_failure) = last_failure {
            state.container_mut(&name).create_error = None;
            state.pull_errors.insert(name.clone(), last_failure);
        }
        state.container_mut(&name).image.clone_from(&image_name);

        let secrets = pull_secrets(pod, &self.cache.read());
        let images = self.images.for_pod(pod);
        let waker = self.handle.waker.clone();
        let event_pod = Arc::clone(pod);
        let emit = self.handle.event_emitter();

        spawn_in_span(async move {
            let on_pull = || {
                if !secrets.missing.is_empty() {
                    emit(&event_pod, None, EventMessage::no_pull_secrets(&secrets.missing));
                }
                emit(&event_pod, Some(&name), EventMessage::pulling(&image_name));
            };

            let outcome =
                try_catch_async(resolve_or_pull(images.as_ref(), &reference, &secrets.found, &policy, on_pull)).await;
            let result = outcome.unwrap_or_else(|panic| {
                let panic = panic.record("pod-worker", format!("pulling image {reference}"));
                Err(ImageError::Lookup(RuntimeError::Transient(panic.to_string())))
            });

            // The send fails only if the worker has ended with its pod.
            let _ =
                waker.send(WorkerEvent::Image { container: name, image: image_name, result: Box::new(result) }).await;
        });
    }

    /// Discards the state of images that the spec no longer names.
    pub fn discard_stale(state: &mut PodWorkerState, pod: &Pod) {
        for (_, container) in Containers::iter(pod) {
            let name = &container.name;
            let requested = container.image.as_deref().unwrap_or_default();
            let is_stale = state.container(name).is_some_and(|container_state| container_state.image != requested);
            if is_stale && state.images.remove(name).is_some() {
                state.pull_errors.remove(name);
                state.container_mut(name).create_error = None;
            }
        }
    }

    pub fn on_result(
        &self,
        state: &mut PodWorkerState,
        name: String,
        image: &str,
        result: Result<PulledImage, ImageError>,
    ) {
        if !is_in_progress(state, &name)
            || state.container(&name).is_none_or(|container_state| container_state.image != image)
        {
            return;
        }

        let pod = self.handle.current_pod();
        let Some((_, container)) = Containers::find(&pod, &name) else {
            return;
        };
        let image_name = container.image.clone().unwrap_or_default();

        match &result {
            Ok(PulledImage { pull_duration: None, .. }) | Err(ImageError::Lookup(_)) => {}
            Ok(pulled) => self.metrics.record_image_pull(pulled.pull_duration),
            Err(ImageError::Pull(_)) => self.metrics.record_image_pull(None),
        }

        let image_state = match result.map_err(ImageError::into_source) {
            Ok(PulledImage { image, pull_duration: elapsed }) => {
                let message = elapsed.map_or_else(
                    || EventMessage::already_present(&image_name),
                    |elapsed| EventMessage::pulled(&image_name, elapsed),
                );
                self.handle.emit_event(&pod, Some(&name), message);
                state.pull_errors.remove(&name);
                ImageState::Present(image)
            }
            Err(error) => {
                let text = error.to_string();
                let reason = match &error {
                    RuntimeError::InvalidImageName(_) => {
                        self.handle.emit_event(&pod, Some(&name), EventMessage::invalid_image_name(&image_name, &text));
                        "InvalidImageName"
                    }
                    RuntimeError::ImageNeverPull(_) => {
                        self.handle.emit_event(&pod, Some(&name), EventMessage::never_pull(&image_name));
                        "ErrImageNeverPull"
                    }
                    _ => {
                        self.handle.emit_event(&pod, Some(&name), EventMessage::pull_failed(&image_name, &text));
                        "ErrImagePull"
                    }
                };

                self.handle.emit_event(&pod, Some(&name), EventMessage::failed(reason));
                let last = state.pull_errors.remove(&name);
                ImageState::Failed(Retry::next_with_delay(last.as_ref(), Timestamp::now(), reason, text, pull_delay))
            }
        };

        state.images.insert(name, image_state);
    }
}

/// Pulls and mounts the pod's image volumes.
pub async fn mount_images(
    images: &dyn Images,
    pod: &Pod,
    secrets: &PullSecrets,
    dir: &Path,
    emit: impl Fn(EventMessage) + Send + Sync,
) -> Result<(), VolumeError> {
    for (volume, source) in volumes::images(pod) {
        let image_name = source.reference.clone().unwrap_or_default();
        let reference = with_default_tag(&image_name);
        let policy = source.pull_policy.clone().unwrap_or_else(|| default_policy(&reference).to_owned());
        let failed =
            |error: RuntimeError| VolumeError::SetUp { volume: volume.to_owned(), source: Box::new(error.into()) };

        let on_pull = || {
            if !secrets.missing.is_empty() {
                emit(EventMessage::no_pull_secrets(&secrets.missing));
            }
            emit(EventMessage::pulling(&image_name));
        };

        let outcome = resolve_or_pull(images, &reference, &secrets.found, &policy, on_pull).await;
        let PulledImage { image, pull_duration: elapsed } = outcome.map_err(|error| failed(error.into_source()))?;
        if let Some(elapsed) = elapsed {
            emit(EventMessage::pulled(&image_name, elapsed));
        }

        images.mount(&image.id, &pod_volume_dir(dir, volume)).await.map_err(failed)?;
    }

    Ok(())
}

/// Whether the container's image is being looked up or pulled.
fn is_in_progress(state: &PodWorkerState, container: &str) -> bool {
    matches!(state.images.get(container), Some(ImageState::InProgress))
}

fn default_policy(reference: &str) -> &'static str {
    if reference.ends_with(":latest") { "Always" } else { "IfNotPresent" }
}

/// Gets the image according to its pull policy.
async fn resolve_or_pull(
    images: &dyn Images,
    reference: &str,
    secrets: &[PullSecret],
    policy: &str,
    on_pull: impl FnOnce(),
) -> Result<PulledImage, ImageError> {
    if policy != "Always" {
        match images.resolve(reference, secrets).await {
            Ok(Some(image)) => return Ok(PulledImage { image, pull_duration: None }),
            Ok(None) if policy == "Never" => {
                let text = format!("Container image \"{reference}\" is not present with pull policy of Never");
                return Err(ImageError::Lookup(RuntimeError::ImageNeverPull(text)));
            }
            Ok(None) => {}
            Err(error) => return Err(ImageError::Lookup(error)),
        }
    }

    on_pull();
    let start = Instant::now();
    match images.pull(reference, secrets).await {
        Ok(image) => Ok(PulledImage { image, pull_duration: Some(start.elapsed()) }),
        Err(error) => Err(ImageError::Pull(error)),
    }
}
