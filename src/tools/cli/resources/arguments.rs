//! Parses resource arguments: `TYPE[,TYPE] [NAME...]` or `TYPE/NAME...`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/resource/builder.go`.

use crate::apply::namespace_of;
use crate::manifest::{self, ManifestSources};
use crate::resources::{Catalog, Resource};
use anyhow::{Context, bail};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;

/// A resource type and the requested names; no names means all objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub resource: Resource,
    pub names: Vec<String>,
    /// The manifest's namespace; `None` means that of the flag or context.
    pub namespace: Option<String>,
}

impl Selection {
    /// The effective namespace.
    pub fn namespace<'a>(&'a self, cluster: &'a Cluster) -> &'a str {
        self.namespace.as_deref().unwrap_or(cluster.namespace())
    }
}

/// The objects that the manifests name, in order. An invalid manifest is reported and skipped.
///
/// # Errors
/// No file could be read.
pub fn select_from_manifests(
    sources: &ManifestSources,
    selector: Option<&str>,
    catalog: &Catalog,
    cluster: &Cluster,
    target: &Target,
    errors: &mut ErrorReporter,
) -> anyhow::Result<Vec<Selection>> {
    let mut selections: Vec<Selection> = Vec::new();
    for document in manifest::read_selected(sources, selector)? {
        let selected = document.map_err(anyhow::Error::from).and_then(|document| {
            let resource = catalog.find_by_kind(&document.api_version, &document.kind)?.clone();
            let namespace = Some(namespace_of(cluster, target, &document)?);
            check_name(&document.name)
                .with_context(|| format!("{}, {}: metadata.name", document.location, document.kind))?;
            Ok(Selection { resource, names: vec![document.name], namespace })
        });

        match selected {
            Ok(selection) => match selections.last_mut() {
                Some(last) if last.resource == selection.resource && last.namespace == selection.namespace => {
                    last.names.extend(selection.names);
                }
                _ => selections.push(selection),
            },
            Err(error) => errors.report(&error),
        }
    }

    Ok(selections)
}

/// Rejects names whose path is not an object's: with an empty one, a DELETE would hit the whole collection.
fn check_name(name: &str) -> anyhow::Result<()> {
    match name {
        "" => bail!("resource name may not be empty"),
        "." | ".." => bail!("resource name may not be {name:?}"),
        _ => Ok(()),
    }
}

/// Whether `-l` or `--field-selector` narrows anything. A blank one, as from an unset shell variable, must not stand for `--all`.
pub fn is_selective(selector: Option<&str>) -> bool {
    selector.is_some_and(|selector| selector.contains(|character: char| !character.is_whitespace() && character != ','))
}

/// Parses the arguments of `get`, `describe`, `delete`, ….
pub fn parse_arguments(catalog: &Catalog, arguments: &[String]) -> anyhow::Result<Vec<Selection>> {
    let Some(first) = arguments.first() else {
        bail!("specify a resource type, for example `pods`, `deploy/web` or `rc,svc`");
    };

    let select_all = |resource: &Resource| Selection { resource: resource.clone(), names: Vec::new(), namespace: None };
    let mut selections: Vec<Selection> = Vec::new();

    if first.contains('/') {
        for argument in arguments {
            match argument.split_once('/') {
                Some((type_name, name)) if !name.is_empty() && !name.contains('/') => {
                    check_name(name)?;
                    let resource = catalog.find(type_name)?.clone();
                    match selections.last_mut().filter(|last| last.resource == resource) {
                        Some(last) => last.names.push(name.to_owned()),
                        None => selections.push(Selection { resource, names: vec![name.to_owned()], namespace: None }),
                    }
                }
                _ => bail!("{argument:?}: after {first:?} all arguments must have the form TYPE/NAME"),
            }
        }
        return Ok(selections);
    }

    for type_name in first.split(',').filter(|type_name| !type_name.is_empty()) {
        let category = catalog.category(type_name);
        if category.is_empty() {
            selections.push(select_all(catalog.find(type_name)?));
        } else {
            selections.extend(category.into_iter().map(select_all));
        }
    }

    if let Some(mixed) = arguments[1..].iter().find(|name| name.contains('/')) {
        bail!("{mixed:?}: use either `TYPE NAME...` or `TYPE/NAME...`");
    }
    arguments[1..].iter().try_for_each(|name| check_name(name))?;
    if arguments.len() > 1 && selections.len() > 1 {
        bail!("names can follow only one type; use TYPE/NAME for several types");
    }

    for entry in &mut selections {
        entry.names = arguments[1..].to_vec();
    }

    Ok(selections)
}
