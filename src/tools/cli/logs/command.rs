//! Chooses between retained logs and existing pods, and selects the pods and containers.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/logs/logs.go`.

use crate::logs::follow::Follower;
use crate::logs::retained::{self, HostsWithoutLogs, Outcome};
use crate::logs::{LogsOptions, preflight, search, workload};
use crate::pods::{choose_container, list_by_selector, resolve_pods};
use anyhow::{bail, ensure};
use raftsman_client::connect::{ClientError, Cluster, ConnectError};
use raftsman_client::output::print_error;
use raftsman_logs::search::Query;
use serde_json::Value;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(options: &LogsOptions) -> anyhow::Result<ExitCode> {
    if options.since.is_some() && options.since_time.is_some() {
        bail!("--since and --since-time are mutually exclusive");
    }
    let has_container = options.container.is_some() || options.what.len() > 1;
    if options.all_containers && has_container {
        bail!("--all-containers cannot be combined with a container name");
    }
    ensure!(
        options.is_search() || !(options.all_namespaces || options.node.is_some()),
        "a name cannot be combined with --all-namespaces or --node: omit it to see the logs of all pods"
    );
    let cluster = Cluster::open(&options.target).await?;
    if options.searches_retained_logs() {
        return search_retained_logs(&cluster, options).await;
    }

    read_existing_pods(&cluster, options).await
}

async fn read_existing_pods(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<ExitCode> {
    if options.is_search() {
        preflight::check_names(cluster, &options.query(cluster.namespace())?).await?;
        return search::run(cluster, options).await;
    }

    let mut followers = Vec::new();
    let error = match print_existing_pods(cluster, options, &mut followers).await {
        Err(error)
            if (is_out_of_reach(&error) || lacks_quorum(&error)) && !followers.iter().any(Follower::has_printed) =>
        {
            error
        }
        result => return result,
    };

    let Some(pod) = options.pod_name().filter(|name| !name.is_empty()) else { return Err(error) };
    let query = Query { follow: false, ..options.query(cluster.namespace())? };
    match retained::search(cluster, options, query, HostsWithoutLogs::Skip, &mut std::io::stdout()).await {
        Err(failure) if status_code(&failure) != Some(400) => Err(failure),
        Ok(Outcome::Searched { has_lines: true, code }) => {
            if lacks_quorum(&error) {
                eprintln!("This is the retained log of pod {pod}, because the masters have no quorum.");
            } else {
                eprintln!("This is the retained log: pod {pod} was deleted, or its node is unreachable.");
            }
            Ok(options.exit_code(code))
        }
        _ => Err(error),
    }
}

async fn search_retained_logs(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<ExitCode> {
    let query = workload::resolve(cluster, options.query(cluster.namespace())?).await?;
    if options.is_unfiltered_workload() && preflight::reads_from_nodes(cluster, options, &query).await {
        return read_existing_pods(cluster, options).await;
    }

    let can_fall_back = !options.needs_retained_logs();
    // Without a search flag, a name succeeds whenever its pod can be read, whatever happens to other hosts.
    let reads_by_name = can_fall_back && !options.is_search();

    let without_logs = if can_fall_back { HostsWithoutLogs::GiveUp } else { HostsWithoutLogs::Skip };
    let outcome = match retained::search(cluster, options, query, without_logs, &mut std::io::stdout()).await {
        // The master is busy, or the name is unknown and gets kubectl's error.
        Err(error) if reads_by_name && matches!(status_code(&error), Some(400 | 429)) => Outcome::Unsupported,
        outcome => outcome?,
    };

    match outcome {
        // The pod may be pending, or its first lines are not collected yet.
        Outcome::Searched { has_lines: false, .. } if reads_by_name && !options.has_grep() => {
            read_existing_pods(cluster, options).await
        }
        Outcome::Searched { code, has_lines } => {
            if !has_lines {
                eprintln!("No lines found");
            }

            if reads_by_name && code != ExitCode::SUCCESS && check_reachable(cluster, options).await.is_ok() {
                return Ok(ExitCode::SUCCESS);
            }
            Ok(options.exit_code(code))
        }
        Outcome::Unsupported if can_fall_back => read_existing_pods(cluster, options).await,
        Outcome::Unsupported => bail!(
            "these flags need retained logs, but `logs.enabled` is false; --grep searches the logs of existing pods"
        ),
    }
}

/// Fails unless the logs that the name selects without a filter can be read.
async fn check_reachable(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<()> {
    let mut pods = match &options.selector {
        Some(selector) => list_by_selector(cluster, cluster.namespace(), selector).await?,
        None => resolve_pods(cluster, options.what.first().map_or("", String::as_str)).await?,
    };
    if !options.is_multi_pod() {
        pods.truncate(1);
    }

    for pod in &pods {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{}/pods/{name}/log", cluster.namespace());

        for container in containers(pod, options)? {
            drop(cluster.lines(&format!("{path}?container={container}&tailLines=0"), "*/*").await?);
        }
    }

    Ok(())
}

fn status_code(error: &anyhow::Error) -> Option<u64> {
    error.downcast_ref::<ClientError>()?.code()
}

/// Whether the pod was deleted or its node is down.
fn is_out_of_reach(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(|error| error.code() == Some(404) || error.is_node_unreachable())
}

/// A master without a quorum cannot read the pod, but still searches for administrators.
fn lacks_quorum(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Connect(ConnectError::NoQuorum { .. })) => true,
        Some(error) => error.code() == Some(503) && !error.is_node_unreachable(),
        None => false,
    }
}

async fn print_existing_pods<'a>(
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    followers: &mut Vec<Follower<'a>>,
) -> anyhow::Result<ExitCode> {
    for pod in &wait_for_pods(cluster, options).await? {
        for container in containers(pod, options)? {
            followers.push(Follower::new(cluster, options, pod, container));
        }
    }

    if options.follow && followers.len() > options.max_streams() {
        bail!(
            "you are attempting to follow {} log streams, but maximum allowed concurrency is {}, use --max-log-requests to \
             increase the limit",
            followers.len(),
            options.max_streams()
        );
    }

    if options.follow {
        let all = followers.iter_mut().map(|follower| async { handle_error(options, follower.run().await) });
        futures::future::try_join_all(all).await?;
    } else {
        for follower in followers {
            handle_error(options, follower.run().await)?;
        }
    }

    Ok(ExitCode::SUCCESS)
}

/// With `--ignore-errors`, prints the error instead of returning it.
fn handle_error(options: &LogsOptions, result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if options.ignore_errors => {
            print_error(&error);
            Ok(())
        }
        other => other,
    }
}

/// Finds the pods. For a workload, waits while its first pod is pending.
async fn wait_for_pods(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<Vec<Value>> {
    let workload = options.what.first().is_some_and(|what| what.contains('/'));
    let start = Instant::now();
    loop {
        let pods = find_pods(cluster, options).await?;
        let is_pending = workload && pods.first().is_some_and(|pod| pod["status"]["phase"] == "Pending");
        if !is_pending || start.elapsed() >= options.pod_running_timeout {
            return Ok(pods);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn find_pods(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<Vec<Value>> {
    let namespace = cluster.namespace();
    if let Some(selector) = &options.selector {
        if !options.what.is_empty() {
            bail!("a name cannot be combined with --selector");
        }
        let pods = list_by_selector(cluster, namespace, selector).await?;
        if pods.is_empty() {
            eprintln!("No resources found in {namespace} namespace.");
        }
        return Ok(pods);
    }

    let Some(what) = options.what.first() else {
        bail!("specify the pods: `raftsman logs POD`, `raftsman logs -l SELECTOR`, or `raftsman logs -A` for all")
    };

    let mut pods = resolve_pods(cluster, what).await?;
    if pods.len() > 1 && !options.all_pods {
        let name = pods[0]["metadata"]["name"].as_str().unwrap_or_default();
        eprintln!("Found {} pods, using pod/{name}", pods.len());
        pods.truncate(1);
    }

    Ok(pods)
}

/// The selected containers. Defaults to the annotated container, or else the first.
fn containers(pod: &Value, options: &LogsOptions) -> anyhow::Result<Vec<String>> {
    let names = |field: &str| {
        let list = pod["spec"][field].as_array().into_iter().flatten();
        list.filter_map(|container| container["name"].as_str().map(str::to_owned)).collect::<Vec<_>>()
    };
    let main = names("containers");
    let init = names("initContainers");

    if options.all_containers {
        return Ok(init.into_iter().chain(main).chain(names("ephemeralContainers")).collect());
    }

    if let Some(name) = options.container.as_ref().or(options.what.get(1)) {
        if !main.contains(name) && !init.contains(name) && !names("ephemeralContainers").contains(name) {
            let pod = pod["metadata"]["name"].as_str().unwrap_or_default();
            bail!("container {name} is not valid for pod {pod}; it has: {}", [init, main].concat().join(", "));
        }
        return Ok(vec![name.clone()]);
    }

    Ok(choose_container(pod, options.is_multi_pod()).into_iter().collect())
}
