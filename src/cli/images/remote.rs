//! `raftsman image` for a remote cluster: talks to every node directly, with the admin certificate.

use super::load_tag::image_to_tag;
use super::{
    ImageCommand, LoadOptions, MIN_ID_PREFIX_LEN, NodeImage, NodeImageClients, NodeResult, latest, load_input, table,
};
use anyhow::{anyhow, bail};
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// Runs the command on the cluster's nodes.
///
/// # Errors
/// The nodes cannot be listed, or an archive cannot be read.
pub async fn run_on_nodes(target: &Target, command: &ImageCommand) -> anyhow::Result<ExitCode> {
    let nodes = NodeImageClients::find(target).await?;
    let mut errors = ErrorReporter::default();

    match command {
        ImageCommand::Load(options) => load(nodes, options, &mut errors).await?,
        ImageCommand::Ls => {
            let (images, node_errors) = nodes.list().await;
            raftsman_client::out!("{}", table(&images, nodes.count()));
            for (node, error) in node_errors {
                errors.report(&anyhow!("node {node}: {error}"));
            }
        }
        ImageCommand::Tag { image, name } => {
            let image = resolve(&nodes.list().await.0, image)?;
            print_results("tagged", nodes.tag(&image, name).await, &mut errors);
        }
        ImageCommand::Rm { images } => {
            let existing = nodes.list().await.0;
            for image in images {
                let results = match resolve(&existing, image) {
                    Ok(image) => nodes.remove(&image).await,
                    Err(error) => {
                        errors.report(&error);
                        continue;
                    }
                };

                if results.iter().all(|(_, names)| names.as_ref().is_ok_and(Vec::is_empty)) {
                    errors.report(&anyhow!("image {image:?} not found on any node; see `raftsman image ls`"));
                }
                print_results("removed", results, &mut errors);
            }
        }
    }

    Ok(errors.exit_code())
}

async fn load(nodes: NodeImageClients, options: &LoadOptions, errors: &mut ErrorReporter) -> anyhow::Result<()> {
    let nodes = match &options.node {
        Some(name) => nodes.only(name)?,
        None => nodes,
    };
    let mut loaded = BTreeSet::new();
    let mut failed = BTreeSet::new();
    for file in &options.files {
        let results = if load_input::is_stdin(file) {
            let copy = load_input::spool(load_input::stdin(&options.files)?).await?;
            nodes.load(copy.path()).await?
        } else {
            nodes.load(file).await?
        };

        loaded.extend(image_names(&results));
        failed.extend(results.iter().filter(|(_, names)| names.is_err()).map(|(node, _)| node.clone()));
        print_results("loaded", results, errors);
    }
    if let Some(tag) = options.tag.as_ref().filter(|_| !loaded.is_empty()) {
        // On a node whose load failed, the names may refer to older images.
        let nodes = nodes.without(&failed);
        let (images, _) = nodes.list().await;
        let stored: Vec<_> = images.iter().map(|image| (&image.id, &image.names[..])).collect();
        let results = nodes.tag(image_to_tag(tag, &loaded, &stored)?, tag).await;

        let tagged = image_names(&results);
        print_results("tagged", results, errors);
        latest::print_hints(&tagged);
    } else {
        latest::print_hints(&loaded);
    }
    Ok(())
}

/// The image names that any node returned.
fn image_names(results: &[NodeResult]) -> BTreeSet<String> {
    results.iter().filter_map(|(_, names)| names.as_ref().ok()).flatten().cloned().collect()
}

/// Prints one line per image name with the nodes that succeeded, and one error per node that failed.
fn print_results(verb: &str, results: Vec<NodeResult>, errors: &mut ErrorReporter) {
    let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (node, results) in results {
        match results {
            Ok(all) => all.into_iter().for_each(|name| names.entry(name).or_default().push(node.clone())),
            Err(error) => errors.report(&anyhow!("node {node}: {error}")),
        }
    }
    for (name, nodes) in names {
        raftsman_client::outln!("{verb} {name} on {}", nodes.join(", "));
    }
}

/// Resolves an ID prefix to the full ID. Anything else is a name and is returned unchanged.
fn resolve(images: &[NodeImage], reference: &str) -> anyhow::Result<String> {
    let hex = reference.strip_prefix("sha256:").unwrap_or(reference);
    if hex.len() < MIN_ID_PREFIX_LEN || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(reference.to_owned());
    }
    let has_prefix = |image: &&NodeImage| image.id.trim_start_matches("sha256:").starts_with(hex);
    let ids: BTreeSet<&String> = images.iter().filter(has_prefix).map(|image| &image.id).collect();
    match (ids.len(), ids.first()) {
        (1, Some(id)) => Ok((*id).clone()),
        (0, _) => Ok(reference.to_owned()),
        _ => bail!("{reference}: ambiguous image ID; use a longer prefix"),
    }
}
