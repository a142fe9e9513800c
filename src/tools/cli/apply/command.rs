//! The `apply` command. Documents are applied in order; one that fails does not stop the rest.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/apply/apply.go`.

use crate::apply::conflict::conflicts;
use crate::apply::merge::{LAST_APPLIED, shape, three_way};
use crate::delete::wait_until_deleted;
use crate::flags::{Cascade, Deletion, DryRun, Validate};
use crate::manifest::{self, Document, ManifestSources};
use crate::resources::{Catalog, Resource, escape, query};
use anyhow::{Context, bail};
use clap::Args;
use http::Method;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::{ErrorReporter, PrintFlags};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// Limits retries when the object is modified concurrently.
const MAX_ATTEMPTS: u32 = 5;

/// `raftsman apply`.
#[derive(Debug, Default, Args)]
pub struct ApplyOptions {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    sources: ManifestSources,
    /// Apply only objects that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Apply all objects in the manifests (the default)
    #[arg(long, hide = true)]
    all: bool,
    /// Use server-side apply, which merges by field ownership
    #[arg(long)]
    server_side: bool,
    /// With --server-side: take ownership of fields that other managers own
    #[arg(long)]
    force_conflicts: bool,
    /// With --server-side: apply to this subresource, such as status
    #[arg(long, value_name = "NAME")]
    subresource: Option<String>,
    /// Name of the manager used to track field ownership
    #[arg(long, default_value = "raftsman-apply", value_name = "NAME")]
    field_manager: String,
    /// Do not persist the changes
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
    /// How to handle fields that the server does not know
    #[arg(long, value_enum, default_value_t = Validate::Strict, num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    validate: Validate,
    /// Delete and recreate an object if the server rejects a change to an immutable field
    #[arg(long)]
    force: bool,
    /// With --force: how to handle the dependents of a deleted object
    #[arg(long, value_enum, default_value_t = Cascade::Background, num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    cascade: Cascade,
    /// With --force: seconds for pods to terminate gracefully; negative uses their own grace period
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// With --force: how long to wait for an object to be deleted; 0 waits indefinitely
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Wait until deleted objects are gone; --force always does
    #[arg(long)]
    wait: bool,
    /// Overwrite fields that others have changed since the last apply; if false, fail instead
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    overwrite: bool,
    /// Not supported
    #[arg(long, hide = true)]
    prune: bool,
    /// Ignored, because --prune is not supported
    #[arg(long, value_name = "GROUP/VERSION/KIND", hide = true)]
    prune_allowlist: Vec<String>,
    /// Ignored: list merge strategies are built in
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", hide = true)]
    openapi_patch: bool,
    #[command(flatten)]
    printing: PrintFlags,
}

/// The result of applying a document.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// `deployment.apps/web`.
    pub object: String,
    /// `created`, `configured`, `unchanged`, `serverside-applied`.
    pub action: &'static str,
    /// The resulting object.
    pub value: Value,
}

/// Applies all documents.
pub async fn run(options: &ApplyOptions) -> anyhow::Result<ExitCode> {
    validate_options(options)?;

    let mut printer = options.printing.printer()?;
    let documents = manifest::read_selected(&options.sources, options.selector.as_deref())?;
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;

    let mut errors = ErrorReporter::default();
    let mut applied = Vec::new();
    for document in documents {
        let outcome = match document {
            Ok(document) => {
                let result = apply(&cluster, &catalog, options, &document).await;
                result.with_context(|| format!("{}, {} {:?}", document.location, document.kind, document.name))
            }
            Err(error) => Err(error.into()),
        };
        match outcome {
            Ok(outcome) if printer.is_some() => applied.push((outcome.object, outcome.value)),
            Ok(outcome) => raftsman_client::outln!("{} {}{}", outcome.object, outcome.action, options.dry_run.suffix()),
            Err(error) => errors.report(&error),
        }
    }

    if let Some(printer) = &mut printer {
        let single = applied.len() == 1;
        if !applied.is_empty() {
            printer.print_all(applied, single, json!({}))?;
        }
    }

    Ok(errors.exit_code())
}

/// Applies every document of a trusted manifest.
///
/// # Errors
///
/// Stops at the first document that fails.
pub async fn apply_text(cluster: &Cluster, name: &str, text: &str) -> anyhow::Result<Vec<Outcome>> {
    let catalog = Catalog::fetch(cluster).await?;
    let options = ApplyOptions {
        field_manager: "raftsman-apply".to_owned(),
        grace_period: -1,
        overwrite: true,
        ..ApplyOptions::default()
    };

    let mut outcomes = Vec::new();
    for document in manifest::parse(name, text) {
        let document = document?;
        let result = apply(cluster, &catalog, &options, &document).await;
        outcomes.push(result.with_context(|| format!("{}, {} {:?}", document.location, document.kind, document.name))?);
    }

    Ok(outcomes)
}

/// Rejects conflicting and unsupported flags.
fn validate_options(options: &ApplyOptions) -> anyhow::Result<()> {
    if !options.sources.is_specified() {
        bail!("specify what to apply: -f FILE, -f DIR, or -f - for standard input");
    }

    if options.prune {
        bail!("--prune is not supported; use `raftsman delete -l SELECTOR`");
    }

    if options.all && options.selector.is_some() {
        bail!("--all and --selector are mutually exclusive");
    }

    if options.subresource.is_some() && !options.server_side {
        bail!("--subresource requires --server-side");
    }

    if options.force_conflicts && !options.server_side {
        bail!("--force-conflicts requires --server-side");
    }

    if options.force && (options.server_side || options.dry_run == DryRun::Server) {
        bail!("--force cannot be used with --server-side or --dry-run=server");
    }

    if options.server_side && options.dry_run == DryRun::Client {
        bail!("--dry-run=client cannot be used with --server-side; use --dry-run=server");
    }

    Ok(())
}

/// The document's namespace, which must not contradict `--namespace`, or else the current one.
pub(crate) fn namespace_of(cluster: &Cluster, target: &Target, document: &Document) -> anyhow::Result<String> {
    match (&document.namespace, target.namespace()) {
        (Some(own), Some(flag)) if own != flag => {
            bail!("metadata.namespace: is {own:?}, but --namespace is {flag:?}")
        }
        (Some(own), _) => Ok(own.clone()),
        _ => Ok(cluster.namespace().to_owned()),
    }
}

async fn apply(
    cluster: &Cluster,
    catalog: &Catalog,
    options: &ApplyOptions,
    document: &Document,
) -> anyhow::Result<Outcome> {
    let resource = catalog.find_by_kind(&document.api_version, &document.kind)?;
    if document.name.is_empty() {
        bail!("metadata.name: is missing; apply requires a name, `raftsman create` accepts generateName");
    }

    let namespace = namespace_of(cluster, &options.target, document)?;
    let object = resource.qualified(&document.name);
    let mut desired = document.value.clone();
    if resource.namespaced {
        desired["metadata"]["namespace"] = Value::String(namespace.clone());
    }
    let path = resource.object_path(&namespace, &document.name);

    if options.dry_run == DryRun::Client {
        let action = match cluster.read(&path).await {
            Ok(_) => "configured",
            Err(error) if error.code() == Some(404) => "created",
            Err(error) => return Err(error.into()),
        };
        return Ok(Outcome { object, action, value: desired });
    }

    let change = ObjectApply { cluster, options, resource, namespace: &namespace, path: &path, desired: &desired };
    if options.server_side {
        let value = change.server_side().await?;
        return Ok(Outcome { object, action: "serverside-applied", value });
    }

    let mut attempt = 0;
    loop {
        attempt += 1;
        let error = match change.client_side().await {
            Ok((action, value)) => return Ok(Outcome { object, action, value }),
            Err(error) => error,
        };

        match error.downcast_ref().map_or("", ClientError::reason) {
            // The object was created, deleted or modified concurrently.
            "Conflict" | "AlreadyExists" | "NotFound" if attempt < MAX_ATTEMPTS => {
                tokio::time::sleep(std::time::Duration::from_millis(50 * u64::from(attempt))).await;
            }
            "Invalid" | "Conflict" if options.force => {
                let value = change.recreate(error).await?;
                return Ok(Outcome { object, action: "configured", value });
            }
            _ => return Err(error),
        }
    }
}

/// Whether a create failed only because the previous object still holds the name or the quota.
fn is_cured_by_deletion(error: &ClientError) -> bool {
    error.code() == Some(409) || is_quota_exceeded(error)
}

/// Matches the message, because the Kubernetes API reports an exceeded quota with the same reason as any other 403.
fn is_quota_exceeded(error: &ClientError) -> bool {
    error.code() == Some(403) && error.message().contains("exceeded quota")
}

fn parameters(options: &ApplyOptions) -> Vec<(&'static str, Option<String>)> {
    vec![
        ("fieldManager", Some(options.field_manager.clone())),
        ("fieldValidation", options.validate.parameter()),
        ("dryRun", options.dry_run.parameter()),
    ]
}

/// The configuration that was last applied to a live object; null if there is none.
fn last_applied(live: &Value) -> anyhow::Result<Value> {
    match live["metadata"]["annotations"][LAST_APPLIED].as_str() {
        None | Some("") => Ok(Value::Null),
        Some(text) => serde_json::from_str(text).with_context(|| {
            format!(
                "annotation {LAST_APPLIED} is malformed, so the fields to delete are unknown (correct or remove it)"
            )
        }),
    }
}

/// Applies one object.
struct ObjectApply<'a> {
    cluster: &'a Cluster,
    options: &'a ApplyOptions,
    resource: &'a Resource,
    namespace: &'a str,
    path: &'a str,
    desired: &'a Value,
}

impl ObjectApply<'_> {
    async fn server_side(&self) -> Result<Value, ClientError> {
        let mut pairs = parameters(self.options);
        pairs.push(("force", self.options.force_conflicts.then(|| "true".to_owned())));
        let subresource =
            self.options.subresource.as_ref().map(|name| format!("/{}", escape(name))).unwrap_or_default();
        let path = format!("{}{subresource}{}", self.path, query(&pairs));
        self.cluster.write(Method::PATCH, &path, "application/apply-patch+yaml", self.desired).await
    }

    /// One attempt at client-side apply: creates the object, or patches the existing one.
    async fn client_side(&self) -> anyhow::Result<(&'static str, Value)> {
        let live = match self.cluster.read(self.path).await {
            Ok(live) => live,
            Err(error) if error.code() == Some(404) => return Ok(("created", self.create().await?)),
            Err(error) => return Err(error.into()),
        };

        let last = last_applied(&live)?;
        let shape = shape(&self.resource.group, &self.resource.version, &self.resource.kind);

        // The annotations always contain the last applied configuration, so they cannot be removed as a whole: the
        // patch must name each one.
        let mut desired = self.desired.clone();
        if desired["metadata"]["annotations"].is_null() {
            desired["metadata"]["annotations"] = json!({});
        }
        let mut patch = three_way(&last, &live, &desired, shape);

        if !self.options.overwrite {
            let fields = conflicts(&last, &live, self.desired, shape);
            if !fields.is_empty() {
                bail!(
                    "{} changed since the last apply and conflicts with the manifest: update the manifest to the live value, or omit --overwrite=false",
                    fields.join(", ")
                );
            }
            // Fail if the object changes between the read and this write.
            patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        }

        let annotated = with_last_applied(self.desired);
        patch["metadata"]["annotations"][LAST_APPLIED] = annotated["metadata"]["annotations"][LAST_APPLIED].clone();

        let content_type =
            if shape.is_some() { "application/strategic-merge-patch+json" } else { "application/merge-patch+json" };
        let path = format!("{}{}", self.path, query(&parameters(self.options)));
        let changed = self.cluster.write(Method::PATCH, &path, content_type, &patch).await?;

        let same = match self.options.dry_run {
            // A dry run never changes the resource version.
            DryRun::Server => changed == live,
            _ => changed["metadata"]["resourceVersion"] == live["metadata"]["resourceVersion"],
        };
        Ok((if same { "unchanged" } else { "configured" }, changed))
    }

    async fn create(&self) -> Result<Value, ClientError> {
        self.post(&with_last_applied(self.desired), &parameters(self.options)).await
    }

    async fn post(&self, object: &Value, parameters: &[(&str, Option<String>)]) -> Result<Value, ClientError> {
        let path = format!("{}{}", self.resource.collection_path(Some(self.namespace)), query(parameters));
        self.cluster.write(Method::POST, &path, "application/json", object).await
    }

    /// Deletes the object and creates it again, after the server has rejected the update with `rejection`. Nothing is deleted
    /// unless a dry run shows that the manifest can be created, and if creation fails all the same, the previous object is put back.
    async fn recreate(&self, rejection: anyhow::Error) -> anyhow::Result<Value> {
        let Self { cluster, options, path, .. } = *self;
        let previous = match cluster.read(path).await {
            Err(error) if error.code() == Some(404) => return Err(rejection),
            response => response?,
        };

        // The server validates first, so a valid manifest fails this dry run with AlreadyExists.
        let dry_run = [("fieldValidation", options.validate.parameter()), ("dryRun", DryRun::Server.parameter())];
        if let Err(error) = self.post(&with_last_applied(self.desired), &dry_run).await
            && !is_cured_by_deletion(&error)
        {
            return Err(error).context("nothing was deleted");
        }

        let grace = (options.grace_period >= 0).then_some(options.grace_period);
        let uid = previous["metadata"]["uid"].as_str();
        let body = Deletion { cascade: options.cascade, grace, force: true, dry_run: false, uid }.body();
        cluster.write(Method::DELETE, path, "application/json", &body).await?;
        wait_until_deleted(cluster, path, uid, path, options.timeout).await?;
        let error = match self.create().await {
            Ok(created) => return Ok(created),
            Err(error) => error,
        };

        let mut restored = previous.clone();
        if let Some(metadata) = restored["metadata"].as_object_mut() {
            metadata.retain(|field, _| !matches!(field.as_str(), "uid" | "resourceVersion"));
        }

        let outcome = match self.post(&restored, &[]).await {
            Ok(_) => "the previous object was deleted and has been created again".to_owned(),
            Err(second) => format!("the previous object was deleted and could not be restored ({})", second.message()),
        };
        Err(error).context(outcome)
    }
}

/// Returns the object with its last-applied-configuration annotation set.
pub(crate) fn with_last_applied(desired: &Value) -> Value {
    let mut plain = desired.clone();
    if let Some(annotations) = plain.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(LAST_APPLIED);
    }
    let mut annotated = plain.clone();
    annotated["metadata"]["annotations"][LAST_APPLIED] = Value::String(format!("{plain}\n"));
    annotated
}
