//! `raftsman image` for a remote cluster: talks to every node directly, with the admin certificate.

use super::load_tag::image_to_tag;
use super::{
    ImageCommand, LoadOptions, MIN_ID_PREFIX_LEN, NodeImage, NodeImageClients, NodeResponses, latest, load_input, table,
};
use anyhow::{anyhow, bail};
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use raftsman_proto::v1::ImageNames;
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
            let listed = nodes.list().await;
            raftsman_client::out!("{}", table(&listed.images, nodes.count()));
            for error in listed.errors {
                errors.report(&error.into());
            }
        }
        ImageCommand::Tag { image, name } => {
            let image = resolve(&nodes.list().await.images, image)?;
            print_results("tagged", nodes.tag(&image, name).await, &mut errors);
        }
        ImageCommand::Rm { images } => {
            let existing = nodes.list().await.images;
            for image in images {
                let results = match resolve(&existing, image) {
                    Ok(image) => nodes.remove(&image).await,
                    Err(error) => {
                        errors.report(&error);
                        continue;
                    }
                };

                if results.errors.is_empty() && image_names(&results).is_empty() {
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
        failed.extend(results.errors.iter().map(|error| error.node.clone()));
        print_results("loaded", results, errors);
    }
    if let Some(tag) = options.tag.as_ref().filter(|_| !loaded.is_empty()) {
        // On a node whose load failed, the names may refer to older images.
        let nodes = nodes.without(&failed);
        let images = nodes.list().await.images;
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
fn image_names(results: &NodeResponses<ImageNames>) -> BTreeSet<String> {
    results.responses.iter().flat_map(|(_, response)| &response.names).cloned().collect()
}

/// Prints one error per node that failed, and one line per image name with the nodes that succeeded.
fn print_results(verb: &str, results: NodeResponses<ImageNames>, errors: &mut ErrorReporter) {
    for error in results.errors {
        errors.report(&error.into());
    }

    let mut nodes_by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (node, response) in results.responses {
        for name in response.names {
            nodes_by_name.entry(name).or_default().push(node.clone());
        }
    }

    for (name, nodes) in nodes_by_name {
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
