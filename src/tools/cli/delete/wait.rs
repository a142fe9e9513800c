//! Waits for an object to be deleted.

use anyhow::bail;
use raftsman_client::connect::Cluster;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls until the object is gone or has another UID. A zero `timeout` waits indefinitely.
///
/// # Errors
/// Fails if the object still exists after the timeout.
pub(crate) async fn wait_until_deleted(
    cluster: &Cluster,
    path: &str,
    uid: Option<&str>,
    qualified: &str,
    timeout: Duration,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        match cluster.read(path).await {
            Ok(object) if uid.is_some() && object["metadata"]["uid"].as_str() != uid => return Ok(()),
            Ok(object) if !timeout.is_zero() && start.elapsed() >= timeout => {
                let finalizers = &object["metadata"]["finalizers"];
                let detail = if finalizers.is_array() { format!("; finalizers: {finalizers}") } else { String::new() };
                bail!("timed out waiting for {qualified}: it is not gone after {} s{detail}", timeout.as_secs_f64());
            }
            Ok(_) => {}
            Err(error) if error.code() == Some(404) => return Ok(()),
            Err(error) => return Err(error.into()),
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
