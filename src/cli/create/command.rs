//! Creates all objects; a broken one does not stop the rest.

use crate::apply::{LAST_APPLIED, namespace_of, with_note};
use crate::connect::Cluster;
use crate::create::edit::{Editor, Saved, keep};
use crate::create::generator::Generator;
use crate::flags::{DryRun, Validate};
use crate::kubeconfig::Target;
use crate::manifest::{self, Document, Sources};
use crate::output::{Finish, Objects, Printing};
use crate::raw;
use crate::resources::{Catalog, query};
use anyhow::{Context, bail};
use clap::Args;
use http::Method;
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman create`.
#[derive(Debug, Args)]
pub struct CreateOptions {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    sources: Sources,
    /// Of the manifests only the objects with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Edit each object before it is made, in the editor that KUBE_EDITOR or EDITOR names
    #[arg(long)]
    edit: bool,
    /// With --edit: end lines as on Windows
    #[arg(long)]
    windows_line_endings: bool,
    /// Post what -f names to this path, as it is
    #[arg(long, value_name = "PATH", conflicts_with_all = ["edit", "output", "selector", "recursive", "kustomize"])]
    raw: Option<String>,
    #[command(flatten)]
    printing: Printing,
    /// Try it without storing
    #[arg(long, value_enum, default_value_t = DryRun::None, num_args = 0..=1, require_equals = true, default_missing_value = "client", global = true)]
    dry_run: DryRun,
    /// What becomes of fields that the server does not know
    #[arg(long, value_enum, default_value_t = Validate::Strict, num_args = 0..=1, require_equals = true, default_missing_value = "strict", global = true)]
    validate: Validate,
    /// Who changes the fields
    #[arg(long, default_value = "raftsman-create", value_name = "NAME", global = true)]
    field_manager: String,
    /// Note in the object what was asked for, so that `apply` can go on from it
    #[arg(long, global = true)]
    save_config: bool,
    #[command(subcommand)]
    generator: Option<Generator>,
}

/// Creates.
pub async fn run(options: &CreateOptions) -> anyhow::Result<ExitCode> {
    let mut printer = Printer { options, objects: options.printing.objects()? };
    let Some(generator) = &options.generator else {
        return from_manifests(options, &mut printer).await;
    };
    if options.sources.given() || options.edit || options.raw.is_some() {
        bail!("-f, --edit and --raw do not go with {:?}: they are for manifests", generator.word());
    }
    let mut value = generator.object()?;
    if let Some(namespace) = options.target.namespace().filter(|_| generator.is_namespaced()) {
        value["metadata"]["namespace"] = namespace.into();
    }
    let mut documents = manifest::parse(generator.word(), &value.to_string());
    let document = documents.pop().context("an object")??;
    if options.dry_run == DryRun::Client {
        // Nothing that needs a cluster: what is printed may be for one that does not run yet.
        let qualified = generator.qualified(&document.name);
        return printer.print(&qualified, &noted(options, &document.value)).map(|()| ExitCode::SUCCESS);
    }
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;
    let (qualified, made) = create(&cluster, &catalog, options, &document).await?;
    printer.print(&qualified, &made)?;
    Ok(ExitCode::SUCCESS)
}

async fn from_manifests(options: &CreateOptions, printer: &mut Printer<'_>) -> anyhow::Result<ExitCode> {
    if !options.sources.given() {
        bail!(
            "say what to create: -f FILE, -f DIR, -f - for standard input, or for example `deployment NAME --image IMAGE`"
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
    let editor = options.edit.then(|| Editor::of_the_user(options.printing.is_json(), options.windows_line_endings));
    let mut finish = Finish::default();
    for document in documents {
        let saved = document.map_err(anyhow::Error::from).and_then(|document| edited(editor.as_ref(), document));
        let Saved { documents, file } = match saved {
            Ok(saved) => saved,
            Err(error) => {
                finish.error(&error);
                continue;
            }
        };
        let mut failed = false;
        for document in &documents {
            let made = create(&cluster, &catalog, options, document).await;
            match made.with_context(|| format!("{}, {} {:?}", document.place, document.kind, document.name)) {
                Ok((qualified, value)) => printer.print(&qualified, &value)?,
                Err(error) => {
                    finish.error(&error);
                    failed = true;
                }
            }
        }
        if let (true, Some(file)) = (failed, file) {
            eprintln!("{}", keep(file));
        }
    }
    Ok(finish.code())
}

/// What the user makes of a document; where it is not to be edited, the document itself.
fn edited(editor: Option<&Editor>, document: Document) -> anyhow::Result<Saved> {
    match editor {
        Some(editor) => editor.edit(&document).context(document.place),
        None => Ok(Saved { documents: vec![document], file: None }),
    }
}

struct Printer<'a> {
    options: &'a CreateOptions,
    objects: Option<Objects>,
}

impl Printer<'_> {
    fn print(&mut self, qualified: &str, value: &Value) -> anyhow::Result<()> {
        match &mut self.objects {
            Some(objects) => objects.print(value, qualified)?,
            None => crate::outln!("{qualified} created{}", self.options.dry_run.suffix()),
        }
        Ok(())
    }
}

/// What is sent.
fn noted(options: &CreateOptions, value: &Value) -> Value {
    let has = !value["metadata"]["annotations"][LAST_APPLIED].is_null();
    if options.save_config || has { with_note(value) } else { value.clone() }
}

async fn create(
    cluster: &Cluster,
    catalog: &Catalog,
    options: &CreateOptions,
    document: &Document,
) -> anyhow::Result<(String, Value)> {
    let resource = catalog.of_kind(&document.api_version, &document.kind)?;
    let namespace = namespace_of(cluster, &options.target, document)?;
    let value = noted(options, &document.value);
    if options.dry_run == DryRun::Client {
        return Ok((resource.qualified(&document.name), value));
    }
    let parameters = query(&[
        ("fieldManager", Some(options.field_manager.clone())),
        ("fieldValidation", options.validate.parameter()),
        ("dryRun", options.dry_run.parameter()),
    ]);
    let path = format!("{}{parameters}", resource.collection(Some(&namespace)));
    let made = cluster.write(Method::POST, &path, "application/json", &value).await?;
    let name = made["metadata"]["name"].as_str().unwrap_or(&document.name);
    Ok((resource.qualified(name), made))
}
