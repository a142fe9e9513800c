//! One document after the other; a broken one does not stop the rest.

use crate::apply::conflict::conflicts;
use crate::apply::merge::{LAST_APPLIED, shape, three_way};
use crate::connect::{Cluster, Failure};
use crate::delete::until_gone;
use crate::flags::{Cascade, DryRun, Validate, delete_options, timeout};
use crate::kubeconfig::Target;
use crate::manifest::{self, Document, Sources};
use crate::output::{Finish, Printing};
use crate::resources::{Catalog, Resource, escape, query};
use anyhow::{Context, bail};
use clap::Args;
use http::Method;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// Attempts when someone else changes the object at the same time.
const ATTEMPTS: u32 = 5;

/// `raftsman apply`.
#[derive(Debug, Default, Args)]
pub struct ApplyOptions {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    sources: Sources,
    /// Of the manifests only the objects with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// All objects of the manifests, which is what is done anyway
    #[arg(long, hide = true)]
    all: bool,
    /// Let the server merge, by field ownership
    #[arg(long)]
    server_side: bool,
    /// With --server-side: take over fields that others own
    #[arg(long)]
    force_conflicts: bool,
    /// With --server-side: change this part of the objects only, such as status
    #[arg(long, value_name = "NAME")]
    subresource: Option<String>,
    /// Who changes the fields
    #[arg(long, default_value = "raftsman-apply", value_name = "NAME")]
    field_manager: String,
    /// Try it without storing
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
    /// What becomes of fields that the server does not know
    #[arg(long, value_enum, default_value_t = Validate::Strict, num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    validate: Validate,
    /// Where the server refuses a change because a field is immutable: delete the object and make it again
    #[arg(long)]
    force: bool,
    /// With --force: what becomes of what a deleted object owns
    #[arg(long, value_enum, default_value_t = Cascade::Background, num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    cascade: Cascade,
    /// With --force: seconds for pods to end in; negative: their own
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// With --force: wait so long at most until a deleted object is gone; 0: until it is
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = timeout)]
    timeout: Duration,
    /// Wait until deleted objects are gone: --force does, as it must
    #[arg(long)]
    wait: bool,
    /// Take what the manifest says also where somebody else has changed it since it was applied last; false: refuse that
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    overwrite: bool,
    /// Not known here
    #[arg(long, hide = true)]
    prune: bool,
    /// Not used without --prune
    #[arg(long, value_name = "GROUP/VERSION/KIND", hide = true)]
    prune_allowlist: Vec<String>,
    /// Not used: how lists merge is known without asking the server
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", hide = true)]
    openapi_patch: bool,
    #[command(flatten)]
    printing: Printing,
}

/// What became of a document.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// `deployment.apps/web`.
    pub object: String,
    /// `created`, `configured`, `unchanged`, `serverside-applied`.
    pub done: &'static str,
    /// As it is now.
    pub value: Value,
}

/// Applies all documents.
pub async fn run(options: &ApplyOptions) -> anyhow::Result<ExitCode> {
    check(options)?;
    let mut objects = options.printing.objects()?;
    let documents = manifest::read_selected(&options.sources, options.selector.as_deref())?;
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;
    let mut finish = Finish::default();
    let mut done = Vec::new();
    for document in documents {
        let outcome = match document {
            Ok(document) => {
                let result = apply(&cluster, &catalog, options, &document).await;
                result.with_context(|| format!("{}, {} {:?}", document.place, document.kind, document.name))
            }
            Err(error) => Err(error.into()),
        };
        match outcome {
            Ok(outcome) if objects.is_some() => done.push((outcome.object, outcome.value)),
            Ok(outcome) => crate::outln!("{} {}{}", outcome.object, outcome.done, options.dry_run.suffix()),
            Err(error) => finish.error(&error),
        }
    }
    if let Some(objects) = &mut objects {
        let single = done.len() == 1;
        if !done.is_empty() {
            objects.print_all(done, single, json!({}))?;
        }
    }
    Ok(finish.code())
}

/// Applies every document of a text that is known to be sound.
///
/// # Errors
/// The first that fails.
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
        outcomes.push(result.with_context(|| format!("{}, {} {:?}", document.place, document.kind, document.name))?);
    }
    Ok(outcomes)
}

/// What contradicts itself, and what is not known.
fn check(options: &ApplyOptions) -> anyhow::Result<()> {
    if !options.sources.given() {
        bail!("say what to apply: -f FILE, -f DIR, or -f - for standard input");
    }
    if options.prune {
        bail!("--prune: raftsman does not guess what to delete: `raftsman delete -l SELECTOR` does what it says");
    }
    if options.all && options.selector.is_some() {
        bail!("--all and --selector exclude each other");
    }
    if options.subresource.is_some() && !options.server_side {
        bail!("--subresource goes with --server-side only");
    }
    if options.force_conflicts && !options.server_side {
        bail!("--force-conflicts goes with --server-side only");
    }
    if options.force && (options.server_side || options.dry_run == DryRun::Server) {
        bail!("--force goes with neither --server-side nor --dry-run=server");
    }
    if options.server_side && options.dry_run == DryRun::Client {
        bail!("--dry-run=client does not go with --server-side: say --dry-run=server");
    }
    Ok(())
}

/// The namespace that the object goes to: its own, which must not contradict the flag.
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
    let resource = catalog.of_kind(&document.api_version, &document.kind)?;
    if document.name.is_empty() {
        bail!("metadata.name: is missing; apply needs a name, `raftsman create` takes generateName");
    }
    let namespace = namespace_of(cluster, &options.target, document)?;
    let object = resource.qualified(&document.name);
    let mut now = document.value.clone();
    if resource.namespaced {
        now["metadata"]["namespace"] = Value::String(namespace.clone());
    }
    let path = resource.object(&namespace, &document.name);
    if options.dry_run == DryRun::Client {
        let done = match cluster.read(&path).await {
            Ok(_) => "configured",
            Err(error) if error.code() == Some(404) => "created",
            Err(error) => return Err(error.into()),
        };
        return Ok(Outcome { object, done, value: now });
    }
    let change = Change { cluster, options, resource, namespace: &namespace, path: &path, now: &now };
    if options.server_side {
        let value = change.server_side().await?;
        return Ok(Outcome { object, done: "serverside-applied", value });
    }
    let mut attempt = 0;
    loop {
        attempt += 1;
        let error = match change.once().await {
            Ok((done, value)) => return Ok(Outcome { object, done, value }),
            Err(error) => error,
        };
        match error.downcast_ref().map_or("", Failure::reason) {
            // Someone was faster: made it, deleted it or changed it.
            "Conflict" | "AlreadyExists" | "NotFound" if attempt < ATTEMPTS => {
                tokio::time::sleep(std::time::Duration::from_millis(50 * u64::from(attempt))).await;
            }
            "Invalid" | "Conflict" if options.force => {
                let value = change.anew(error).await?;
                return Ok(Outcome { object, done: "configured", value });
            }
            _ => return Err(error),
        }
    }
}

/// Whether a create failed only because the previous object still holds the name or the quota.
fn is_cured_by_deletion(error: &Failure) -> bool {
    error.code() == Some(409) || (error.code() == Some(403) && error.message().contains("exceeded quota"))
}

fn parameters(options: &ApplyOptions) -> Vec<(&'static str, Option<String>)> {
    vec![
        ("fieldManager", Some(options.field_manager.clone())),
        ("fieldValidation", options.validate.parameter()),
        ("dryRun", options.dry_run.parameter()),
    ]
}

/// One object on its way.
struct Change<'a> {
    cluster: &'a Cluster,
    options: &'a ApplyOptions,
    resource: &'a Resource,
    namespace: &'a str,
    /// Where it is.
    path: &'a str,
    /// What it shall be.
    now: &'a Value,
}

impl Change<'_> {
    /// By field ownership.
    async fn server_side(&self) -> Result<Value, Failure> {
        let mut pairs = parameters(self.options);
        pairs.push(("force", self.options.force_conflicts.then(|| "true".to_owned())));
        let part = self.options.subresource.as_ref().map(|name| format!("/{}", escape(name))).unwrap_or_default();
        let path = format!("{}{part}{}", self.path, query(&pairs));
        self.cluster.write(Method::PATCH, &path, "application/apply-patch+yaml", self.now).await
    }

    /// Makes it, or changes what is there.
    async fn once(&self) -> anyhow::Result<(&'static str, Value)> {
        let live = match self.cluster.read(self.path).await {
            Ok(live) => live,
            Err(error) if error.code() == Some(404) => return Ok(("created", self.make().await?)),
            Err(error) => return Err(error.into()),
        };
        let note = live["metadata"]["annotations"][LAST_APPLIED].as_str();
        let last: Value = note.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let shape = shape(&self.resource.group, &self.resource.version, &self.resource.kind);
        // The annotations always hold the note, so they cannot be removed as a whole: each must be named in the patch.
        let mut now = self.now.clone();
        if now["metadata"]["annotations"].is_null() {
            now["metadata"]["annotations"] = json!({});
        }
        let mut patch = three_way(&last, &live, &now, shape);
        if !self.options.overwrite {
            let fields = conflicts(&last, &live, self.now, shape);
            if !fields.is_empty() {
                bail!(
                    "somebody else has changed {} since it was applied last, and the manifest says otherwise: say there what \
                     it is now, or leave --overwrite=false out",
                    fields.join(", ")
                );
            }
            // Nor may anybody change it between our look and our write.
            patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        }
        let noted = with_note(self.now);
        patch["metadata"]["annotations"][LAST_APPLIED] = noted["metadata"]["annotations"][LAST_APPLIED].clone();
        let kind =
            if shape.is_some() { "application/strategic-merge-patch+json" } else { "application/merge-patch+json" };
        let path = format!("{}{}", self.path, query(&parameters(self.options)));
        let changed = self.cluster.write(Method::PATCH, &path, kind, &patch).await?;
        let same = match self.options.dry_run {
            // A dry run never moves the version.
            DryRun::Server => changed == live,
            _ => changed["metadata"]["resourceVersion"] == live["metadata"]["resourceVersion"],
        };
        Ok((if same { "unchanged" } else { "configured" }, changed))
    }

    async fn make(&self) -> Result<Value, Failure> {
        self.post(&with_note(self.now), &parameters(self.options)).await
    }

    async fn post(&self, object: &Value, parameters: &[(&str, Option<String>)]) -> Result<Value, Failure> {
        let path = format!("{}{}", self.resource.collection(Some(self.namespace)), query(parameters));
        self.cluster.write(Method::POST, &path, "application/json", object).await
    }

    /// Deletes the object and creates it again, after the server has rejected the update with `rejection`. Nothing is deleted
    /// unless a dry run shows that the manifest can be created, and if creation fails all the same, the previous object is put back.
    async fn anew(&self, rejection: anyhow::Error) -> anyhow::Result<Value> {
        let Self { cluster, options, path, .. } = *self;
        let previous = match cluster.read(path).await {
            Err(error) if error.code() == Some(404) => return Err(rejection),
            found => found?,
        };
        // The server validates first, so a valid manifest fails this trial with AlreadyExists.
        let trial = [("fieldValidation", options.validate.parameter()), ("dryRun", DryRun::Server.parameter())];
        if let Err(error) = self.post(&with_note(self.now), &trial).await
            && !is_cured_by_deletion(&error)
        {
            return Err(error).context("nothing was deleted");
        }
        let grace = (options.grace_period >= 0).then_some(options.grace_period);
        let uid = previous["metadata"]["uid"].as_str();
        let body = delete_options(options.cascade, grace, true, false, uid);
        cluster.write(Method::DELETE, path, "application/json", &body).await?;
        until_gone(cluster, path, uid, path, options.timeout).await?;
        let error = match self.make().await {
            Ok(made) => return Ok(made),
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

/// The object with a note of itself in its annotations.
pub(crate) fn with_note(now: &Value) -> Value {
    let mut plain = now.clone();
    if let Some(annotations) = plain.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(LAST_APPLIED);
    }
    let mut noted = plain.clone();
    noted["metadata"]["annotations"][LAST_APPLIED] = Value::String(format!("{plain}\n"));
    noted
}
