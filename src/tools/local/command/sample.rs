//! The sample application: a web tier and a database, from cluster-configs/samples.

use crate::command::progress::Progress;
use crate::command::sample_database::{self, CLAIM, Storage};
use crate::command::{image, sample_images};
use crate::plan::LocalCluster;
use anyhow::{Context, bail};
use raftsman_cli::images::open_store;
use raftsman_client::connect::Cluster;
use raftsman_runtime::interface::Images;
use raftsman_util::error::error_chain;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The sample's NodePort.
pub const PORT: u16 = 30001;
/// Text that appears on the page once the database responds.
const READY_MARKER: &str = "Visits so far";
const WEB_MANIFEST: &str = include_str!("../../../../cluster-configs/samples/myweb.yaml");
const IMAGES: [&str; 2] = ["raftsman.local/mariadb:1", "raftsman.local/tomcat-sample:1"];

/// The objects that the manifests create.
const OBJECTS: [&str; 4] = [
    "/api/v1/namespaces/default/replicationcontrollers/mysql",
    "/api/v1/namespaces/default/services/mysql",
    "/api/v1/namespaces/default/replicationcontrollers/myweb",
    "/api/v1/namespaces/default/services/myweb",
];
/// How long a previously deployed sample may take to respond.
const EXISTING_SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds and loads the sample's images unless the cluster has them. Nothing is built if the user named an `image_dir`.
///
/// # Errors
/// The images are missing and cannot be built.
pub async fn ensure_images(
    cluster: &LocalCluster,
    image_dir: Option<&Path>,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    let stored = open_store(&cluster.image_dir())?.list().await?;
    let is_stored = |wanted: &str| stored.iter().flat_map(|image| &image.names).any(|name| name == wanted);
    if IMAGES.into_iter().all(is_stored) {
        return Ok(());
    }

    if let Some(dir) = image_dir {
        bail!("they are not in {}", dir.display());
    }
    sample_images::check_tools()?;
    let cache = image::cache_dir().context("building them requires a home directory")?;

    progress.note("the cluster is ready; building the sample's images from this distribution's packages, once");
    let archives = sample_images::build(&cache).await?;

    progress.begin("sample images");
    image::load_packed(&cluster.image_dir(), &archives).await?;
    progress.done(&format!("built in {}", cache.display()));
    Ok(())
}

/// Tells the user how to get the sample after [`ensure_images`] has failed.
pub fn report_missing_images(error: &anyhow::Error, image_dir: Option<&Path>, progress: &Progress) {
    let dir = image_dir.unwrap_or(Path::new(image::SYSTEM_DIR));

    progress
        .note(&format!("the sample was not deployed because its images are missing: {}", error_chain(error.as_ref())));
    progress.note(&format!(
        "scripts/images.sh builds mariadb.tar and tomcat-sample.tar on Debian or Ubuntu; copy them to {}, then run `raftsman up` again, or pass --no-sample",
        dir.display()
    ));
}

/// The running sample.
pub struct Sample {
    pub url: String,
    /// Summary lines of its page.
    pub page: Vec<String>,
    pub storage: Storage,
}

/// Applies the sample and waits until it responds.
pub async fn deploy(
    cluster: &LocalCluster,
    api: &Cluster,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<Sample> {
    progress.begin("sample");

    // The web pods find the database's Service in their environment, so it comes first.
    let storage = sample_database::deploy(cluster, api, progress).await?;
    raftsman_cli::apply::apply_text(api, "myweb.yaml", WEB_MANIFEST).await?;

    wait_until_serving(cluster, storage, timeout, progress).await
}

/// The existing sample, if all its objects exist and it responds in time. The user's changes to it are kept.
pub async fn check_existing(cluster: &LocalCluster, api: &Cluster, progress: &mut Progress) -> Option<Sample> {
    for path in OBJECTS {
        api.read(path).await.ok()?;
    }
    let storage = sample_database::observe(api).await.ok()?;

    progress.begin("sample");
    match wait_until_serving(cluster, storage, EXISTING_SAMPLE_TIMEOUT, progress).await {
        Ok(sample) => Some(sample),
        Err(error) => {
            progress.done("");
            progress.note(&error_chain(error.as_ref()));
            None
        }
    }
}

async fn wait_until_serving(
    cluster: &LocalCluster,
    storage: Storage,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<Sample> {
    let Some(node) = cluster.nodes().next() else { bail!("the sample needs a node") };
    let address = SocketAddr::new(node.address.into(), PORT);
    let url = format!("http://{address}/");

    let start = Instant::now();
    let page = loop {
        let state = match fetch_page(address).await {
            Ok(body) if body.contains(READY_MARKER) => break summary(&body),
            Ok(body) => body.lines().next().unwrap_or_default().to_owned(),
            Err(error) => error.to_string(),
        };

        progress.update(&state);
        if start.elapsed() > timeout {
            bail!("the sample did not respond at {url} within {} s ({state}); {}", timeout.as_secs(), advice(&storage));
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    };

    progress.done(&format!("serving at {url}"));
    Ok(Sample { url, page, storage })
}

/// For a sample that does not respond. A cluster that was restored without the data of its volumes has lost the claim's.
fn advice(storage: &Storage) -> String {
    match storage {
        Storage::Replicated => format!(
            "check `raftsman describe pods` and `raftsman volume describe {CLAIM}`. If the volume is lost, `raftsman delete rc/mysql pvc/{CLAIM}` and `raftsman up --sample` start an empty database"
        ),
        _ => "check `raftsman get pods` and `raftsman describe pods`".to_owned(),
    }
}

/// The lines that show the responding pod and the visit count, without HTML tags.
fn summary(body: &str) -> Vec<String> {
    let lines =
        body.lines().filter(|line| ["Answered by pod", READY_MARKER].iter().any(|marker| line.contains(marker)));
    lines.map(without_tags).collect()
}

fn without_tags(line: &str) -> String {
    let mut in_tag = false;
    let mut text = String::new();
    for character in line.chars() {
        match character {
            '<' => in_tag = true,
            '>' => in_tag = false,
            _ if !in_tag => text.push(character),
            _ => {}
        }
    }
    text.trim().to_owned()
}

/// Fetches the page over plain HTTP/1.0.
async fn fetch_page(address: SocketAddr) -> anyhow::Result<String> {
    let request = async {
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        anyhow::Ok(String::from_utf8_lossy(&response).into_owned())
    };
    match tokio::time::timeout(Duration::from_secs(20), request).await {
        Ok(response) => response,
        Err(_) => bail!("no response within 20 s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summarizes_page() {
        let page = "<h1>Visits</h1>\n<p>Answered by pod: <b>myweb-1</b></p>\n<p>Visits so far: <b>3</b></p>\n<table>";
        assert_eq!(summary(page), ["Answered by pod: myweb-1", "Visits so far: 3"]);
    }
}
