//! Fences a pod that was started without fencing.

use crate::images::{blocking, io_error};
use crate::interface::RuntimeError;
use crate::pods::local::Inner;
use crate::pods::{client, status};
use crate::supervisor::protocol::{FencingConfig, Request};
use crate::supervisor::record;

/// The pod's record changes only after its supervisor has agreed.
pub(crate) async fn start(inner: &Inner, uid: &str, epoch: u32) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    request_fencing(inner, uid, epoch).await?;

    let paths = inner.config.pod(uid);
    let owned_uid = uid.to_owned();
    blocking(move || {
        let mut pod = status::read_record(&paths, &owned_uid)?;
        pod.spec.fenced = true;

        record::write(&paths.record(), &pod).map_err(io_error(format!("pod {owned_uid}")))
    })
    .await?;

    // The supervisor may have been restarted from the old record in between.
    request_fencing(inner, uid, epoch).await
}

async fn request_fencing(inner: &Inner, uid: &str, epoch: u32) -> Result<(), RuntimeError> {
    let page = inner.config.lease_page.clone();
    let config = FencingConfig { page, group: inner.config.pod_cgroup(uid), ..FencingConfig::default() };
    let reply = client::call(&inner.config.pod(uid).directory, &Request::StartFencing { epoch, config }).await;

    reply.map(drop).map_err(|error| error.into_runtime_error(&format!("pod {uid}")))
}
