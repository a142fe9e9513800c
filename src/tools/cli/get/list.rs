//! Prints whole objects as kubectl does: one on its own, or several in a `List`.

use crate::get::command::{GetOptions, list_path};
use crate::get::sort::sort;
use crate::resources::Selection;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::{ErrorReporter, ObjectPrinter};
use serde_json::{Value, json};

pub(super) async fn print(
    cluster: &Cluster,
    options: &GetOptions,
    selections: &[Selection],
    mut printer: ObjectPrinter,
    errors: &mut ErrorReporter,
) -> anyhow::Result<()> {
    let mut objects: Vec<(String, Value)> = Vec::new();
    let mut single = selections.len() == 1;

    for selection in selections {
        single &= selection.names.len() == 1;
        if selection.names.is_empty() {
            match list_items(cluster, options, selection).await {
                Ok(items) => objects.extend(items),
                Err(error @ ClientError::Connect(_)) => return Err(error.into()),
                Err(error) => errors.report(&error.into()),
            }
        }

        for name in &selection.names {
            match cluster.read(&options.object_path(cluster, selection, name)).await {
                Ok(object) => objects.push((selection.resource.qualified(name), object)),
                Err(error) if options.ignore_not_found && error.code() == Some(404) => {}
                Err(error @ ClientError::Connect(_)) => return Err(error.into()),
                Err(error) => errors.report(&error.into()),
            }
        }
    }

    if let Some(by) = options.sort_path()? {
        sort(&mut objects, &by, |(_, object)| object);
    }

    printer.print_all(objects, single, json!({"resourceVersion": ""}))
}

/// Lists all objects of a type, adding the apiVersion and kind that list items lack.
async fn list_items(
    cluster: &Cluster,
    options: &GetOptions,
    selection: &Selection,
) -> Result<Vec<(String, Value)>, ClientError> {
    let mut objects = Vec::new();
    for mut page in fetch_pages(cluster, options, selection, "application/json", &[]).await? {
        for mut item in page["items"].as_array_mut().map(std::mem::take).unwrap_or_default() {
            item["apiVersion"] = Value::String(selection.resource.api_version());
            item["kind"] = Value::String(selection.resource.kind.clone());
            let name = selection.resource.qualified(item["metadata"]["name"].as_str().unwrap_or_default());
            objects.push((name, item));
        }
    }

    Ok(objects)
}

/// Fetches a list page by page. If the continue token expires, restarts without pagination.
pub(super) async fn fetch_pages(
    cluster: &Cluster,
    options: &GetOptions,
    selection: &Selection,
    accept: &str,
    extra_params: &[(&str, Option<String>)],
) -> Result<Vec<Value>, ClientError> {
    let mut pages: Vec<Value> = Vec::new();
    let mut limit = (options.chunk_size > 0).then(|| options.chunk_size.to_string());
    let mut token: Option<String> = None;

    loop {
        let mut pairs = vec![("limit", limit.clone()), ("continue", token.clone())];
        pairs.extend(extra_params.iter().cloned());
        let page = match cluster.get(&list_path(options, cluster, &selection.resource, &pairs), accept).await {
            Ok(page) => page,
            Err(error) if token.is_some() && error.code() == Some(410) => {
                pages.clear();
                limit = None;
                token = None;
                continue;
            }
            Err(error) => return Err(error),
        };

        token = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()).map(str::to_owned);
        pages.push(page);
        if token.is_none() {
            return Ok(pages);
        }
    }
}
