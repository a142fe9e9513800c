//! Runs `raftsman create`. A failed object does not stop the others.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create.go`.

use crate::apply::{LAST_APPLIED, namespace_of, with_last_applied};
use crate::create::edit::{EditResult, Editor, keep_file};
use crate::create::generator::Generator;
use crate::flags::{DryRun, Validate};
use crate::manifest::{self, Document, ManifestSources};
use crate::raw;
use crate::resources::{Catalog, query};
use anyhow::{Context, bail};
use clap::Args;
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::{ErrorReporter, ObjectPrinter, PrintFlags};
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman create`.
#[derive(Debug, Args)]
pub struct CreateOptions {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    sources: ManifestSources,
    /// Only create the objects in the manifests that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Edit each object before creating it, with the editor in KUBE_EDITOR or EDITOR
    #[arg(long)]
    edit: bool,
    /// With --edit, use Windows line endings
    #[arg(long)]
    windows_line_endings: bool,
    /// POST the file given by -f to this path, unmodified
    #[arg(long, value_name = "PATH", conflicts_with_all = ["edit", "output", "selector", "recursive", "kustomize"])]
    raw: Option<String>,
    #[command(flatten)]
    printing: PrintFlags,
    /// Simulate the request without persisting anything
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client", global = true)]
    dry_run: DryRun,
    /// How to handle unknown fields
    #[arg(long, value_enum, default_value_t = Validate::Strict, num_args = 0..=1, require_equals = true, default_missing_value = "strict", global = true)]
    validate: Validate,
    /// Name of the manager used to track field ownership
    #[arg(long, default_value = "raftsman-create", value_name = "NAME", global = true)]
    field_manager: String,
    /// Save the configuration in an annotation of the object, for a later `apply`
    #[arg(long, global = true)]
    save_config: bool,
    #[command(subcommand)]
    generator: Option<Generator>,
}

pub async fn run(options: &CreateOptions) -> anyhow::Result<ExitCode> {
    let mut printer = Printer { options, objects: options.printing.printer()? };
    let Some(generator) = &options.generator else {
        return from_manifests(options, &mut printer).await;
    };
    if options.sources.is_specified() || options.edit || options.raw.is_some() {
        bail!("-f, --edit and --raw cannot be used with {:?}: they apply to manifests", generator.subcommand_name());
    }

    let mut value = generator.object()?;
    if let Some(namespace) = options.target.namespace().filter(|_| generator.is_namespaced()) {
        value["metadata"]["namespace"] = namespace.into();
    }
    let mut documents = manifest::parse(generator.subcommand_name(), &value.to_string());
    let document = documents.pop().context("no object was generated")??;

    if options.dry_run == DryRun::Client {
        // Do not connect: the output may be for a cluster that is not running yet.
        let qualified = generator.qualified_name(&document.name);
        return printer.print(&qualified, &request_body(options, &document.value)).map(|()| ExitCode::SUCCESS);
    }

    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;
    let (qualified, created) = create(&cluster, &catalog, options, &document).await?;
    printer.print(&qualified, &created)?;

    Ok(ExitCode::SUCCESS)
}

async fn from_manifests(options: &CreateOptions, printer: &mut Printer<'_>) -> anyhow::Result<ExitCode> {
    if !options.sources.is_specified() {
        bail!(
            "specify what to create: -f FILE, -f DIR, -f - for standard input, or for example `deployment NAME --image IMAGE`"
        );
    }

    if let Some(path) = &options.raw {
        if options.dry_run != DryRun::None {
            bail!("--raw sends the path as it is: add ?dryRun=All to it instead of --dry-run");
        }
        return raw::send(&options.target, Method::POST, path, &options.sources).await;
    }

    let documents = manifest::read_selected(&options.sources, options.selector.as_deref())?;
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;
    let editor = options.edit.then(|| Editor::from_env(options.printing.is_json(), options.windows_line_endings));

    let mut errors = ErrorReporter::default();
    for document in documents {
        let saved = document.map_err(anyhow::Error::from).and_then(|document| maybe_edit(editor.as_ref(), document));
        let EditResult { documents, file } = match saved {
            Ok(saved) => saved,
            Err(error) => {
                errors.report(&error);
                continue;
            }
        };

        let mut failed = false;
        for document in &documents {
            let created = create(&cluster, &catalog, options, document).await;
            match created.with_context(|| format!("{}, {} {:?}", document.location, document.kind, document.name)) {
                Ok((qualified, value)) => printer.print(&qualified, &value)?,
                Err(error) => {
                    errors.report(&error);
                    failed = true;
                }
            }
        }

        if let (true, Some(file)) = (failed, file) {
            eprintln!("{}", keep_file(file));
        }
    }

    Ok(errors.exit_code())
}

/// Opens the document in the editor, if there is one.
fn maybe_edit(editor: Option<&Editor>, document: Document) -> anyhow::Result<EditResult> {
    match editor {
        Some(editor) => editor.edit(&document).context(document.location),
        None => Ok(EditResult { documents: vec![document], file: None }),
    }
}

struct Printer<'a> {
    options: &'a CreateOptions,
    objects: Option<ObjectPrinter>,
}

impl Printer<'_> {
    fn print(&mut self, qualified: &str, value: &Value) -> anyhow::Result<()> {
        match &mut self.objects {
            Some(objects) => objects.print(value, qualified)?,
            None => raftsman_client::outln!("{qualified} created{}", self.options.dry_run.suffix()),
        }
        Ok(())
    }
}

/// The object to send, with the last-applied annotation if requested or already present.
fn request_body(options: &CreateOptions, value: &Value) -> Value {
    let has_annotation = !value["metadata"]["annotations"][LAST_APPLIED].is_null();
    if options.save_config || has_annotation { with_last_applied(value) } else { value.clone() }
}

async fn create(
    cluster: &Cluster,
    catalog: &Catalog,
    options: &CreateOptions,
    document: &Document,
) -> anyhow::Result<(String, Value)> {
    let resource = catalog.find_by_kind(&document.api_version, &document.kind)?;
    let namespace = namespace_of(cluster, &options.target, document)?;
    let value = request_body(options, &document.value);
    if options.dry_run == DryRun::Client {
        return Ok((resource.qualified(&document.name), value));
    }

    let parameters = query(&[
        ("fieldManager", Some(options.field_manager.clone())),
        ("fieldValidation", options.validate.parameter()),
        ("dryRun", options.dry_run.parameter()),
    ]);
    let path = format!("{}{parameters}", resource.collection_path(Some(&namespace)));
    let created = cluster.write(Method::POST, &path, "application/json", &value).await?;

    let name = created["metadata"]["name"].as_str().unwrap_or(&document.name);
    Ok((resource.qualified(name), created))
}
