//! `raftsman scale`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/scale/scale.go`.

use crate::flags::DryRun;
use crate::manifest::ManifestSources;
use crate::resources::{Catalog, Resource, Selection, is_selective, parse_arguments, query, select_from_manifests};
use anyhow::bail;
use clap::Args;
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::{ErrorReporter, PrintFlags};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `raftsman scale`.
#[derive(Debug, Args)]
pub struct ScaleOptions {
    #[command(flatten)]
    target: Target,
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "TYPE NAME")]
    what: Vec<String>,
    #[command(flatten)]
    sources: ManifestSources,
    /// Select all resources of the type
    #[arg(long)]
    all: bool,
    /// Label selector to filter on
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Desired number of replicas
    #[arg(long, value_name = "N")]
    replicas: u32,
    /// Precondition: the current number of replicas; -1 for none
    #[arg(long, value_name = "N", allow_negative_numbers = true, default_value_t = -1)]
    current_replicas: i64,
    /// Precondition: the current resource version
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    /// How long to wait for the new replica count, such as 30s or 1m; 0 does not wait
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Do not persist the change
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
    #[command(flatten)]
    printing: PrintFlags,
}

impl ScaleOptions {
    /// Whether `--current-replicas` was given.
    fn has_precondition(&self) -> bool {
        self.current_replicas >= 0
    }
}

pub async fn run(options: &ScaleOptions) -> anyhow::Result<ExitCode> {
    validate(options)?;

    let mut printer = options.printing.printer()?;
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;

    let mut errors = ErrorReporter::default();
    let selections = if options.sources.is_specified() {
        select_from_manifests(
            &options.sources,
            options.selector.as_deref(),
            &catalog,
            &cluster,
            &options.target,
            &mut errors,
        )?
    } else {
        parse_arguments(&catalog, &options.what)?
    };

    for mut selection in selections {
        if !selection.resource.subresources.iter().any(|sub| sub == "scale") {
            bail!("{} cannot be scaled: they have no scale subresource", selection.resource.plural);
        }
        if selection.names.is_empty() {
            selection.names = list_names(&cluster, options, &selection).await?;
        }

        for name in &selection.names {
            let path = selection.resource.object_path(selection.namespace(&cluster), name);
            match scale(&cluster, options, &selection.resource, name, &path).await {
                Ok(()) => {
                    let qualified = selection.resource.qualified(name);
                    match &mut printer {
                        Some(printer) => printer.print(&cluster.read(&path).await?, &qualified)?,
                        None => raftsman_client::outln!("{qualified} scaled{}", options.dry_run.suffix()),
                    }
                }
                Err(error) => errors.report(&error),
            }
        }
    }

    Ok(errors.exit_code())
}

fn validate(options: &ScaleOptions) -> anyhow::Result<()> {
    if !options.sources.is_specified() && options.what.is_empty() {
        bail!("specify what to scale: `raftsman scale deploy/NAME --replicas N`, or -f FILE");
    }
    if options.sources.is_specified() && !options.what.is_empty() {
        bail!("-f cannot be combined with resource names");
    }
    if options.all && options.selector.is_some() {
        bail!("--all and --selector are mutually exclusive");
    }
    Ok(())
}

/// Lists the names selected by `--all` or `--selector`.
async fn list_names(cluster: &Cluster, options: &ScaleOptions, selection: &Selection) -> anyhow::Result<Vec<String>> {
    let plural = &selection.resource.plural;
    if !options.all && !is_selective(options.selector.as_deref()) {
        bail!("specify which {plural} to scale: `raftsman scale {plural}/NAME --replicas N`, -l SELECTOR, or --all");
    }

    let query = query(&[("labelSelector", options.selector.clone())]);
    let list =
        cluster.read(&format!("{}{query}", selection.resource.collection_path(Some(cluster.namespace())))).await?;
    let items = list["items"].as_array().into_iter().flatten();
    let names: Vec<String> = items.filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned)).collect();

    if names.is_empty() {
        bail!("no objects passed to scale: there are no such {plural} in {}", cluster.namespace());
    }
    Ok(names)
}

async fn scale(
    cluster: &Cluster,
    options: &ScaleOptions,
    resource: &Resource,
    name: &str,
    path: &str,
) -> anyhow::Result<()> {
    let parameters =
        query(&[("fieldManager", Some("raftsman-scale".to_owned())), ("dryRun", options.dry_run.parameter())]);
    let target = format!("{path}/scale{parameters}");

    loop {
        let patch = build_patch(cluster, options, resource, name, path).await?;
        if options.dry_run == DryRun::Client {
            return Ok(());
        }

        let patched = cluster.write(Method::PATCH, &target, "application/merge-patch+json", &patch).await;
        match patched {
            // The object changed since it was read, perhaps only in its status: check the precondition again.
            Err(error)
                if error.code() == Some(409) && options.resource_version.is_none() && options.has_precondition() => {}
            patched => break drop(patched?),
        }
    }

    if !options.timeout.is_zero() && options.dry_run == DryRun::None {
        wait_for_replicas(cluster, options, &resource.qualified(name), path).await?;
    }
    Ok(())
}

/// Checks `--current-replicas` and builds the patch.
async fn build_patch(
    cluster: &Cluster,
    options: &ScaleOptions,
    resource: &Resource,
    name: &str,
    path: &str,
) -> anyhow::Result<Value> {
    let mut patch = json!({"spec": {"replicas": options.replicas}});
    if options.has_precondition() {
        let scale = cluster.read(&format!("{path}/scale")).await?;
        let actual = scale["spec"]["replicas"].as_i64().unwrap_or(0);
        let expected = options.current_replicas;
        if actual != expected {
            bail!("{}: expected {expected} replicas, there are {actual}", resource.qualified(name));
        }
        // Fail if the object changes between this read and the write.
        patch["metadata"] = json!({"resourceVersion": scale["metadata"]["resourceVersion"]});
    }

    if let Some(version) = &options.resource_version {
        patch["metadata"] = json!({"resourceVersion": version});
    }

    Ok(patch)
}

/// Polls until the status shows the desired number of replicas.
async fn wait_for_replicas(cluster: &Cluster, options: &ScaleOptions, name: &str, path: &str) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        let scale = cluster.read(&format!("{path}/scale")).await?;
        let current = scale["status"]["replicas"].as_u64().unwrap_or(0);
        if current == u64::from(options.replicas) {
            return Ok(());
        }

        if start.elapsed() >= options.timeout {
            let timeout = options.timeout.as_secs_f64();
            bail!(
                "timed out waiting for {name}: it has {current} replicas, not {}, after {timeout} s",
                options.replicas
            );
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse, discovery_response};
    use std::sync::atomic::{AtomicU64, Ordering};

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        options: ScaleOptions,
    }

    fn options(line: &str) -> ScaleOptions {
        TestCli::try_parse_from(std::iter::once("scale").chain(line.split_whitespace())).unwrap().options
    }

    /// Runs `scale` against two Deployments. Returns the result, the PATCH requests and their bodies.
    async fn run_scale(line: &str) -> (anyhow::Result<ExitCode>, Vec<String>, Vec<Value>) {
        let fake = FakeCluster::new();
        let server = fake
            .server(|line| {
                let list = json!({"items": [{"metadata": {"name": "a"}}, {"metadata": {"name": "b"}}]});
                let scale =
                    json!({"metadata": {"resourceVersion": "7"}, "spec": {"replicas": 2}, "status": {"replicas": 2}});
                let body = if line.contains("/scale") { scale } else { list };
                discovery_response(line).unwrap_or_else(|| FakeResponse::Json(200, body.to_string()))
            })
            .await;

        let mut options = options(line);
        options.target = fake.target(&[server.address]);
        let code = run(&options).await;

        let requests =
            server.requests.lock().unwrap().iter().filter(|line| line.starts_with("PATCH")).cloned().collect();
        let bodies = server.bodies.lock().unwrap().clone();
        (code, requests, bodies)
    }

    #[tokio::test]
    async fn scales_selected_objects_with_preconditions() {
        let (code, requests, bodies) = run_scale("deployments --all --replicas=3").await;
        assert_eq!((code.unwrap(), requests.len()), (ExitCode::SUCCESS, 2));
        assert!(requests[1].starts_with("PATCH /apis/apps/v1/namespaces/default/deployments/b/scale?"), "{requests:?}");
        assert_eq!(bodies[0], json!({"spec": {"replicas": 3}}));

        let (_, requests, bodies) = run_scale("deployment a --replicas=2 --current-replicas=2 --timeout=1s").await;
        assert_eq!((requests.len(), &bodies[0]["metadata"]["resourceVersion"]), (1, &json!("7")));
        let (_, _, bodies) = run_scale("deployment/a --replicas=3 --resource-version=5").await;
        assert_eq!(bodies[0]["metadata"]["resourceVersion"], "5");
        assert!(run_scale("deployment/a --replicas=3 --current-replicas=9").await.1.is_empty());
        assert!(run_scale("deployment/a --replicas=3 --dry-run=client").await.1.is_empty());
        assert!(run_scale("deployment/a --replicas=3 --dry-run=server").await.1[0].contains("dryRun=All"));
        assert_eq!(
            run_scale("deployment/a --replicas=3 --timeout=300ms").await.0.unwrap(),
            ExitCode::FAILURE,
            "the replica count never changes"
        );
        assert!(run_scale("deployments --replicas=3").await.0.is_err());
        assert!(run_scale("deployments --selector= --replicas=0").await.0.is_err(), "an empty selector is not --all");
        assert!(run_scale("pod/a --replicas=3").await.0.unwrap_err().to_string().contains("cannot be scaled"));
    }

    #[tokio::test]
    async fn retries_precondition_after_conflict() {
        let fake = FakeCluster::new();
        let version = AtomicU64::new(7);
        let server = fake
            .server(move |line| {
                let now = version.load(Ordering::Relaxed);
                let scale = json!({"metadata": {"resourceVersion": now.to_string()}, "spec": {"replicas": 2}});
                let conflict = json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": "overtaken"});
                match discovery_response(line) {
                    Some(response) => response,
                    None if line.starts_with("PATCH") && version.fetch_add(1, Ordering::Relaxed) == 7 => {
                        FakeResponse::Json(409, conflict.to_string())
                    }
                    None => FakeResponse::Json(200, scale.to_string()),
                }
            })
            .await;

        for (line, code, versions) in [
            ("deployment/a --replicas=3 --current-replicas=2", ExitCode::SUCCESS, ["7", "8"].as_slice()),
            // An explicit resource version is sent as given.
            ("deployment/a --replicas=3 --resource-version=9", ExitCode::SUCCESS, &["9"]),
        ] {
            server.bodies.lock().unwrap().clear();
            let mut options = options(line);
            options.target = fake.target(&[server.address]);
            assert_eq!(run(&options).await.unwrap(), code, "{line}");

            let bodies = server.bodies.lock().unwrap().clone();
            let sent: Vec<&str> =
                bodies.iter().filter_map(|body| body["metadata"]["resourceVersion"].as_str()).collect();
            assert_eq!(sent, versions, "{line}");
        }
    }
}
