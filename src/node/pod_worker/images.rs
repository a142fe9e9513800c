//! Resolves and pulls the images for a pod's containers and image volumes.

use super::worker::{PulledImage, Worker, WorkerEvent};
use crate::images::{PullSecrets, pull_secrets};
use crate::plan::{EventMessage, ImageState, Retry, pull_delay};
use crate::span::spawn_in_span;
use crate::spec::{image_reference, with_default_tag};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_objects::pod::Containers;
use raftsman_node_volumes::{self as volumes, VolumeError};
use raftsman_runtime::interface::{Images, PullSecret, RuntimeError};
use raftsman_util::panic_guard::try_catch_async;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

impl Worker {
    pub(super) fn ensure_image(&mut self, pod: &Arc<Pod>, name: String) {
        let Some((_, container)) = Containers::find(pod, &name) else {
            return;
        };
        if self.is_image_in_progress(&name) {
            return;
        }

        let reference = image_reference(container);
        let image_name = container.image.clone().unwrap_or_default();
        let policy = container.image_pull_policy.clone().unwrap_or_else(|| default_policy(&reference).to_owned());

        // Keep earlier failures, so that the backoff continues.
        let last_failure = match self.state.images.insert(name.clone(), ImageState::InProgress) {
            Some(ImageState::Failed(retry)) => Some(retry),
            _ => None,
        };
        if let Some(last_failure) = last_failure {
            self.state.container_mut(&name).create_error = None;
            self.state.pull_errors.insert(name.clone(), last_failure);
        }
        self.state.container_mut(&name).image.clone_from(&image_name);

        let secrets = pull_secrets(pod, &self.context.cache.read());
        let images = self.context.images.for_pod(pod);
        let waker = self.event_sender.clone();
        let event_pod = Arc::clone(pod);
        let emit = self.event_emitter();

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
                Err((RuntimeError::Transient(panic.to_string()), false))
            });

            // The send fails only if the worker has ended with its pod.
            let _ =
                waker.send(WorkerEvent::Image { container: name, image: image_name, result: Box::new(result) }).await;
        });
    }

    /// Discards the state of images that the spec no longer names.
    pub(super) fn discard_stale_images(&mut self, pod: &Pod) {
        for (_, container) in Containers::iter(pod) {
            let name = &container.name;
            let requested = container.image.as_deref().unwrap_or_default();
            let is_stale = self.state.container(name).is_some_and(|state| state.image != requested);
            if is_stale && self.state.images.remove(name).is_some() {
                self.state.pull_errors.remove(name);
                self.state.container_mut(name).create_error = None;
            }
        }
    }

    /// Pulls and mounts the pod's image volumes.
    pub(super) async fn mount_images(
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
            let failed = |error: RuntimeError| {
                VolumeError(format!("MountVolume.SetUp failed for volume \"{volume}\" : {error}"))
            };

            let on_pull = || {
                if !secrets.missing.is_empty() {
                    emit(EventMessage::no_pull_secrets(&secrets.missing));
                }
                emit(EventMessage::pulling(&image_name));
            };

            let outcome = resolve_or_pull(images, &reference, &secrets.found, &policy, on_pull).await;
            let PulledImage { image, pull_duration: elapsed } = outcome.map_err(|(error, _)| failed(error))?;
            if let Some(elapsed) = elapsed {
                emit(EventMessage::pulled(&image_name, elapsed));
            }

            images.mount(&image.id, &pod_volume_dir(dir, volume)).await.map_err(failed)?;
        }

        Ok(())
    }

    pub(super) fn on_image_result(
        &mut self,
        name: String,
        image: &str,
        result: Result<PulledImage, (RuntimeError, bool)>,
    ) {
        if !self.is_image_in_progress(&name)
            || self.state.container(&name).is_none_or(|container_state| container_state.image != image)
        {
            return;
        }

        let pod = Arc::clone(&self.desired.borrow().pod);
        let Some((_, container)) = Containers::find(&pod, &name) else {
            return;
        };
        let image_name = container.image.clone().unwrap_or_default();

        match &result {
            Ok(PulledImage { pull_duration: None, .. }) | Err((_, false)) => {}
            Ok(pulled) => self.context.metrics.record_image_pull(pulled.pull_duration),
            Err(_) => self.context.metrics.record_image_pull(None),
        }

        let state = match result {
            Ok(PulledImage { image, pull_duration: elapsed }) => {
                let message = elapsed.map_or_else(
                    || EventMessage::already_present(&image_name),
                    |elapsed| EventMessage::pulled(&image_name, elapsed),
                );
                self.emit_event(&pod, Some(&name), message);
                self.state.pull_errors.remove(&name);
                ImageState::Present(image)
            }
            Err((error, _)) => {
                let text = error.to_string();
                let reason = match &error {
                    RuntimeError::InvalidImageName(_) => {
                        self.emit_event(&pod, Some(&name), EventMessage::invalid_image_name(&image_name, &text));
                        "InvalidImageName"
                    }
                    RuntimeError::ImageNeverPull(_) => {
                        self.emit_event(&pod, Some(&name), EventMessage::never_pull(&image_name));
                        "ErrImageNeverPull"
                    }
                    _ => {
                        self.emit_event(&pod, Some(&name), EventMessage::pull_failed(&image_name, &text));
                        "ErrImagePull"
                    }
                };

                self.emit_event(&pod, Some(&name), EventMessage::failed(reason));
                let last = self.state.pull_errors.remove(&name);
                ImageState::Failed(Retry::next_with_delay(last.as_ref(), Timestamp::now(), reason, text, pull_delay))
            }
        };

        self.state.images.insert(name, state);
    }
}

fn default_policy(reference: &str) -> &'static str {
    if reference.ends_with(":latest") { "Always" } else { "IfNotPresent" }
}

/// Gets the image according to its pull policy. The flag in the error says whether a pull was attempted.
async fn resolve_or_pull(
    images: &dyn Images,
    reference: &str,
    secrets: &[PullSecret],
    policy: &str,
    on_pull: impl FnOnce(),
) -> Result<PulledImage, (RuntimeError, bool)> {
    if policy != "Always" {
        match images.resolve(reference, secrets).await {
            Ok(Some(image)) => return Ok(PulledImage { image, pull_duration: None }),
            Ok(None) if policy == "Never" => {
                let text = format!("Container image \"{reference}\" is not present with pull policy of Never");
                return Err((RuntimeError::ImageNeverPull(text), false));
            }
            Ok(None) => {}
            Err(error) => return Err((error, false)),
        }
    }

    on_pull();
    let start = Instant::now();
    match images.pull(reference, secrets).await {
        Ok(image) => Ok(PulledImage { image, pull_duration: Some(start.elapsed()) }),
        Err(error) => Err((error, true)),
    }
}
