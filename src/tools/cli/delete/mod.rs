//! `raftsman delete`: resolves the arguments to objects, deletes them, and waits until they are gone.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/delete/delete.go`.

mod candidates;
mod confirm;
mod object;
#[cfg(test)]
mod tests;
mod wait;

use crate::flags::{Cascade, Deletion, DryRun};
use crate::manifest::ManifestSources;
use crate::raw;
use crate::resources::{Catalog, is_selective};
use anyhow::bail;
use candidates::{Candidate, find_candidates};
use clap::Args;
use http::Method;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use serde_json::Value;
use std::process::ExitCode;
use std::time::Duration;

use object::fetch_uid;
pub(crate) use wait::wait_until_deleted;

/// `raftsman delete`.
#[derive(Debug, Args)]
pub struct DeleteOptions {
    #[command(flatten)]
    target: Target,
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "TYPE NAME")]
    what: Vec<String>,
    #[command(flatten)]
    sources: ManifestSources,
    /// Delete all objects of the type
    #[arg(long)]
    all: bool,
    /// Delete across all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Label selector to filter on
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Field selector to filter on
    #[arg(long, value_name = "SELECTOR")]
    field_selector: Option<String>,
    /// How to handle the object's dependents
    #[arg(long, value_enum, default_value_t = Cascade::Background, num_args = 0..=1, default_missing_value = "background")]
    cascade: Cascade,
    /// Seconds that pods get to terminate; negative uses each pod's own setting
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// Give pods one second to terminate
    #[arg(long)]
    now: bool,
    /// Remove the object immediately, without waiting for its node to confirm termination
    #[arg(long)]
    force: bool,
    /// Treat "not found" as success
    #[arg(long)]
    ignore_not_found: bool,
    /// Wait until the objects are gone
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    wait: bool,
    /// Maximum time to wait, such as 30s or 1m; 0 waits indefinitely
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Simulate the request without deleting anything
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
    /// List the objects and ask for confirmation first
    #[arg(short, long)]
    interactive: bool,
    /// Print only TYPE/NAME
    #[arg(short, long, value_name = "FORMAT", value_parser = ["name"])]
    output: Option<String>,
    /// Send a DELETE to this path, with the file given by -f as the unmodified body
    #[arg(long, value_name = "PATH", conflicts_with_all = ["what", "interactive", "output", "selector", "field_selector", "all", "recursive", "kustomize"])]
    raw: Option<String>,
}

impl DeleteOptions {
    fn is_selective(&self) -> bool {
        is_selective(self.selector.as_deref()) || is_selective(self.field_selector.as_deref())
    }
}

pub async fn run(options: &DeleteOptions) -> anyhow::Result<ExitCode> {
    if let Some(path) = &options.raw {
        if options.dry_run != DryRun::None || options.cascade != Cascade::Background {
            bail!(
                "--raw sends the path as it is: add ?dryRun=All or ?propagationPolicy=... to it instead of --dry-run or --cascade"
            );
        }
        return raw::send(&options.target, Method::DELETE, path, &options.sources).await;
    }

    validate_flags(options)?;
    if options.force {
        eprintln!(
            "Warning: force deletion removes the object immediately; it may keep running until its node is notified"
        );
    }

    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;

    let mut errors = ErrorReporter::default();
    let mut candidates = find_candidates(&cluster, &catalog, options, &mut errors).await?;
    if options.target.namespace().is_some() && candidates.iter().any(|candidate| !candidate.resource.namespaced) {
        eprintln!("Warning: deleting cluster-scoped resources, not scoped to the provided namespace");
    }

    if options.interactive {
        candidates = confirm::pin_uids(&cluster, candidates, options.ignore_not_found, &mut errors).await?;
    }
    if candidates.is_empty() && errors.is_clean() {
        eprintln!("No resources found");
    }
    if options.interactive && !candidates.is_empty() && !confirm::prompt(&candidates, std::io::stdin().lock()) {
        raftsman_client::outln!("deletion is cancelled");
        return Ok(errors.exit_code());
    }

    let mut deleted: Vec<(Candidate, Option<String>)> = Vec::new();
    for candidate in candidates {
        if options.dry_run == DryRun::Client {
            print_deleted(options, &candidate);
            continue;
        }

        let path = candidate.resource.object_path(&candidate.namespace, &candidate.name);
        match object::delete(&cluster, &path, candidate.uid.as_deref(), |uid| request_body(options, uid)).await {
            Ok(uid) => {
                print_deleted(options, &candidate);
                deleted.push((candidate, uid));
            }
            // A listed object that has disappeared since is not an error.
            Err(error) if (options.ignore_not_found || candidate.uid.is_some()) && error.code() == Some(404) => {}
            Err(error @ ClientError::Connect(_)) => return Err(error.into()),
            Err(error) => errors.report(&error.into()),
        }
    }

    if options.wait && options.dry_run == DryRun::None && !(options.force && grace_period(options) == Some(0)) {
        for (candidate, uid) in &deleted {
            let path = candidate.resource.object_path(&candidate.namespace, &candidate.name);
            let qualified = candidate.resource.qualified(&candidate.name);
            wait_until_deleted(&cluster, &path, uid.as_deref(), &qualified, options.timeout).await?;
        }
    }

    Ok(errors.exit_code())
}

/// Rejects missing and conflicting flags.
fn validate_flags(options: &DeleteOptions) -> anyhow::Result<()> {
    let has_selector = options.is_selective();

    if !options.sources.is_specified() && options.what.is_empty() {
        bail!("specify what to delete: TYPE NAME, TYPE -l SELECTOR, TYPE --all, or -f FILE");
    }

    if options.sources.is_specified() && !options.what.is_empty() {
        bail!("-f cannot be combined with names: the manifests specify what to delete");
    }

    if options.sources.is_specified() && (options.all || options.field_selector.is_some()) {
        bail!("-f cannot be combined with --all or --field-selector");
    }

    if options.all && has_selector {
        bail!("--all cannot be combined with --selector or --field-selector");
    }

    if options.now && options.grace_period >= 0 {
        bail!("--now and --grace-period are mutually exclusive");
    }

    if options.force && grace_period(options).is_some_and(|seconds| seconds > 0) {
        bail!("--force cannot be combined with --now or a --grace-period above 0");
    }

    if options.all_namespaces && options.target.namespace().is_some() {
        bail!("--all-namespaces and --namespace are mutually exclusive");
    }

    Ok(())
}

fn grace_period(options: &DeleteOptions) -> Option<i64> {
    match (options.now, options.grace_period) {
        (true, _) => Some(1),
        (false, seconds) if seconds >= 0 => Some(seconds),
        _ if options.force => Some(0),
        _ => None,
    }
}

fn request_body(options: &DeleteOptions, uid: Option<&str>) -> Value {
    let dry_run = options.dry_run == DryRun::Server;

    Deletion { cascade: options.cascade, grace: grace_period(options), force: options.force, dry_run, uid }.body()
}

fn print_deleted(options: &DeleteOptions, candidate: &Candidate) {
    let qualified = candidate.resource.qualified(&candidate.name);
    if options.output.is_some() {
        raftsman_client::outln!("{qualified}");
        return;
    }
    let kind = qualified.split('/').next().unwrap_or_default().to_owned();
    let location =
        if candidate.resource.namespaced { format!(" from {} namespace", candidate.namespace) } else { String::new() };
    let verb = if options.force && grace_period(options) == Some(0) { "force deleted" } else { "deleted" };
    raftsman_client::outln!("{kind} {:?} {verb}{location}{}", candidate.name, options.dry_run.suffix());
}
