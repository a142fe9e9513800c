//! Flags of `raftsman get`, and the choice between table, object and watch output.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/get/get.go`.

use crate::get::client_table;
use crate::get::list::{self, fetch_pages};
use crate::get::sort::sort;
use crate::get::table::TablePrinter;
use crate::get::watch;
use crate::manifest::ManifestSources;
use crate::raw;
use crate::resources::{Catalog, Resource, Selection, parse_arguments, query, select_from_manifests};
use anyhow::bail;
use clap::Args;
use http::Method;
use jiff::Timestamp;
use raftsman_apimachinery::jsonpath::Template;
use raftsman_apimachinery::time;
use raftsman_client::connect::{ACCEPT_TABLE, ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::{ErrorReporter, Format, ObjectPrinter, PrintFlags};
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman get`.
#[derive(Debug, Args)]
pub struct GetOptions {
    #[command(flatten)]
    pub(super) target: Target,
    /// TYPE[,TYPE] [NAME...] or TYPE/NAME...
    #[arg(value_name = "TYPE NAME")]
    pub(super) what: Vec<String>,
    #[command(flatten)]
    pub(super) sources: ManifestSources,
    /// List objects across all namespaces
    #[arg(short = 'A', long)]
    pub(super) all_namespaces: bool,
    /// Label selector to filter on
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub(super) selector: Option<String>,
    /// Field selector to filter on
    #[arg(long, value_name = "SELECTOR")]
    pub(super) field_selector: Option<String>,
    #[command(flatten)]
    pub(super) printing: PrintFlags,
    /// Use the server's columns; if false, print only names and ages
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) server_print: bool,
    /// After listing, watch for changes
    #[arg(short, long)]
    pub(super) watch: bool,
    /// Watch for changes without listing first
    #[arg(long)]
    pub(super) watch_only: bool,
    /// With --watch, print each event's type: ADDED, MODIFIED or DELETED
    #[arg(long)]
    pub(super) output_watch_events: bool,
    /// Sort by this JSONPath
    #[arg(long, value_name = "PATH")]
    pub(super) sort_by: Option<String>,
    /// Show all labels in the last column
    #[arg(long)]
    pub(super) show_labels: bool,
    /// Show each of these labels in its own column
    #[arg(short = 'L', long, value_name = "LABEL", value_delimiter = ',')]
    pub(super) label_columns: Vec<String>,
    /// Do not print headers
    #[arg(long)]
    pub(super) no_headers: bool,
    /// Prefix each name with TYPE/
    #[arg(long)]
    pub(super) show_kind: bool,
    /// Treat "not found" as success
    #[arg(long)]
    pub(super) ignore_not_found: bool,
    /// Get this subresource of the named objects, such as status or scale
    #[arg(long, value_name = "NAME")]
    pub(super) subresource: Option<String>,
    /// Objects per list request; 0 disables pagination
    #[arg(long, value_name = "N", default_value_t = 500)]
    pub(super) chunk_size: u32,
    /// GET this path and print the response unmodified
    #[arg(long, value_name = "PATH", conflicts_with_all = ["what", "files", "selector", "watch", "output"])]
    raw: Option<String>,
}

impl GetOptions {
    /// The namespace to list in; `None` for all.
    pub(super) fn scope<'a>(&self, cluster: &'a Cluster) -> Option<&'a str> {
        (!self.all_namespaces).then(|| cluster.namespace())
    }

    /// Query string of a list request: the selectors and `extra_params`.
    pub(super) fn query(&self, extra_params: &[(&str, Option<String>)]) -> String {
        let mut pairs = vec![("labelSelector", self.selector.clone()), ("fieldSelector", self.field_selector.clone())];
        pairs.extend(extra_params.iter().cloned());
        query(&pairs)
    }

    /// The parsed `--sort-by`.
    pub(super) fn sort_path(&self) -> anyhow::Result<Option<Template>> {
        let path = self.sort_by.as_deref().filter(|path| !path.is_empty());
        Ok(path.map(Template::parse_path).transpose()?)
    }

    /// The printer for whole objects; `None` for table output.
    fn object_printer(&self) -> anyhow::Result<Option<ObjectPrinter>> {
        let format = self.printing.format()?.filter(|format| *format != Format::Wide);
        Ok(format.map(|format| self.printing.printer_for(format).without_headers(self.no_headers)))
    }

    /// `Accept` header for table output.
    pub(super) fn accept(&self) -> &'static str {
        if self.server_print { ACCEPT_TABLE } else { "application/json" }
    }

    /// Converts the response to a table, unless the server already did.
    pub(super) fn to_table(&self, response: Value) -> Value {
        if self.server_print {
            response
        } else {
            client_table::table(&response, &time::format_seconds(Timestamp::now()))
        }
    }

    /// Path of a named object, or of its requested subresource.
    pub(super) fn object_path(&self, cluster: &Cluster, selection: &Selection, name: &str) -> String {
        let path = selection.resource.object_path(selection.namespace(cluster), name);
        match &self.subresource {
            Some(subresource) => format!("{path}/{}", crate::resources::escape(subresource)),
            None => path,
        }
    }
}

pub async fn run(options: &GetOptions) -> anyhow::Result<ExitCode> {
    if let Some(path) = &options.raw {
        return raw::send(&options.target, Method::GET, path, &ManifestSources::default()).await;
    }

    if options.output_watch_events && !options.watch && !options.watch_only {
        bail!("--output-watch-events requires --watch or --watch-only");
    }
    if options.sources.is_specified() && (!options.what.is_empty() || options.selector.is_some()) {
        bail!("-f cannot be combined with names or --selector: the manifests specify what to get");
    }
    if options.all_namespaces && options.target.namespace().is_some() {
        bail!("--all-namespaces and --namespace are mutually exclusive");
    }

    let objects = options.object_printer()?;
    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;

    let mut errors = ErrorReporter::default();
    let selections = if options.sources.is_specified() {
        select_from_manifests(&options.sources, None, &catalog, &cluster, &options.target, &mut errors)?
    } else {
        parse_arguments(&catalog, &options.what)?
    };

    if options.subresource.is_some() && selections.iter().any(|selection| selection.names.is_empty()) {
        bail!("--subresource requires names: TYPE NAME or TYPE/NAME");
    }
    if options.all_namespaces
        && selections.iter().any(|selection| !selection.names.is_empty() && selection.resource.namespaced)
    {
        bail!("an object cannot be retrieved by name across namespaces: use --namespace, not --all-namespaces");
    }

    if options.watch || options.watch_only {
        if options.sort_by.is_some() {
            eprintln!("warning: --sort-by is ignored with --watch");
        }
        let [selection] = &selections[..] else { bail!("--watch supports only one resource type") };
        return watch::run(&cluster, options, selection, objects).await;
    }

    match objects {
        None => print_tables(&cluster, options, &selections, &mut errors).await?,
        Some(objects) => list::print(&cluster, options, &selections, objects, &mut errors).await?,
    }

    Ok(errors.exit_code())
}

/// Path and query of a list or watch request on a collection.
pub(super) fn list_path(
    options: &GetOptions,
    cluster: &Cluster,
    resource: &Resource,
    extra_params: &[(&str, Option<String>)],
) -> String {
    format!("{}{}", resource.collection_path(options.scope(cluster)), options.query(extra_params))
}

/// Fetches one table for a list, or one for each name.
async fn fetch_tables(
    cluster: &Cluster,
    options: &GetOptions,
    selection: &Selection,
    extra_params: &[(&str, Option<String>)],
) -> Vec<Result<Value, ClientError>> {
    if selection.names.is_empty() {
        let pages = fetch_pages(cluster, options, selection, options.accept(), extra_params).await;
        return vec![pages.map(|pages| merge_pages(pages.into_iter().map(|page| options.to_table(page)), "rows"))];
    }

    let mut tables = Vec::new();
    for name in &selection.names {
        let path = format!("{}{}", options.object_path(cluster, selection, name), query(extra_params));
        tables.push(cluster.get(&path, options.accept()).await.map(|object| options.to_table(object)));
    }
    tables
}

/// Appends the `entries` of all later pages to the first page.
fn merge_pages(mut pages: impl Iterator<Item = Value>, entries: &str) -> Value {
    let mut first = pages.next().unwrap_or_default();
    for mut page in pages {
        if let (Some(all), Some(extra_params)) = (first[entries].as_array_mut(), page[entries].as_array_mut()) {
            all.append(extra_params);
        }
    }
    first
}

async fn print_tables(
    cluster: &Cluster,
    options: &GetOptions,
    selections: &[Selection],
    errors: &mut ErrorReporter,
) -> anyhow::Result<()> {
    let mut shown = 0;
    let sort_path = options.sort_path()?;
    // To sort, the rows must carry their whole objects.
    let include_object: &[_] = if sort_path.is_some() { &[("includeObject", Some("Object".to_owned()))] } else { &[] };

    for selection in selections {
        let mut printer = match selections.len() {
            1 => TablePrinter::new(options, &selection.resource),
            _ => TablePrinter::with_type_prefix(options, &selection.resource),
        };
        for table in fetch_tables(cluster, options, selection, include_object).await {
            match table {
                Ok(mut table) => {
                    if let (Some(by), Some(rows)) = (&sort_path, table["rows"].as_array_mut()) {
                        sort(rows, by, |row| &row["object"]);
                    }
                    printer.add(&table);
                }
                Err(error) if options.ignore_not_found && error.code() == Some(404) => {}
                Err(error @ ClientError::Connect(_)) => return Err(error.into()),
                Err(error) => errors.report(&error.into()),
            }
        }

        let text = printer.finish();
        if !text.is_empty() {
            // Separate the tables of different types with a blank line.
            if shown > 0 {
                raftsman_client::outln!();
            }
            raftsman_client::out!("{text}");
            shown += 1;
        }
    }

    let has_names = selections.iter().any(|selection| !selection.names.is_empty());
    if shown == 0 && !has_names && !options.ignore_not_found && errors.is_clean() {
        let namespaced = selections.iter().all(|selection| selection.resource.namespaced);
        match options.scope(cluster).filter(|_| namespaced) {
            Some(namespace) => eprintln!("No resources found in {namespace} namespace."),
            None => eprintln!("No resources found"),
        }
    }

    Ok(())
}
