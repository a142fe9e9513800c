//! Completion candidates from the cluster: resource types, object names, containers and masters.

use crate::completion::CommandLine;
use crate::members::{MEMBERS_PATH, parse_members};
use crate::pods::pod_path;
use crate::resources::{Catalog, Resource};
use clap::Arg;
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::Value;

/// The kind of value to complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CompletionQuery {
    /// Resource types, appended to this prefix of a comma-separated list, such as `rc,`.
    Types(String),
    /// Object names of a type, each with `prefix` (such as `pod/`), except those already typed.
    Names { resource_type: String, prefix: String, exclude: Vec<String> },
    /// The containers of a pod.
    Containers(String),
    /// Names of the masters.
    Masters,
}

impl CompletionQuery {
    /// Derives the query from the argument and the preceding words. `None` if the cluster cannot complete the argument.
    pub(super) fn for_arg(arg: &Arg, line: &CommandLine, current: &str) -> Option<Self> {
        let value = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());

        let names = |resource_type: &str| Self::Names {
            resource_type: resource_type.to_owned(),
            prefix: String::new(),
            exclude: Vec::new(),
        };
        let typed = |resource_type: &str| Self::Names {
            resource_type: resource_type.to_owned(),
            prefix: format!("{resource_type}/"),
            exclude: Vec::new(),
        };

        let slash = current.split_once('/').map(|(resource_type, _)| resource_type);
        let verb = line.subcommands.first().map_or("", String::as_str);
        match (arg.get_id().as_str(), value) {
            ("namespace", _) => Some(names("namespaces")),
            (_, "TYPE NAME") => Some(match (slash, line.positionals.first()) {
                (Some(resource_type), _) => typed(resource_type),
                (None, Some(first)) if !first.contains('/') => Self::Names {
                    resource_type: first.clone(),
                    prefix: String::new(),
                    exclude: line.positionals[1..].to_vec(),
                },
                _ => Self::Types(current.rsplit_once(',').map_or(String::new(), |(head, _)| format!("{head},"))),
            }),
            ("container", _) => Some(Self::Containers(line.positionals.first()?.clone())),
            (_, "POD CONTAINER") if !line.positionals.is_empty() => Some(Self::Containers(line.positionals[0].clone())),
            (_, "POD" | "POD CONTAINER") => Some(slash.map_or_else(|| names("pods"), typed)),
            ("name", _) if verb == "top" => Some(names(line.subcommands.get(1)?)),
            ("nodes", _) if verb == "check" => Some(names("nodes")),
            ("node", _) if verb == "logs" => Some(names("nodes")),
            ("master", _) if verb == "members" => Some(Self::Masters),
            _ => None,
        }
    }

    pub(super) async fn find(&self, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Types(prefix) => {
                let catalog = Catalog::fetch(cluster).await?;
                let is_listable = |resource: &&Resource| resource.verbs.iter().any(|verb| verb == "list");
                let types =
                    catalog.resources.iter().filter(is_listable).map(|resource| format!("{prefix}{}", resource.plural));
                Ok(types.collect())
            }
            Self::Names { resource_type, prefix, exclude } => {
                let catalog = Catalog::fetch(cluster).await?;
                let all = list_names(cluster, catalog.find(resource_type)?).await?;
                Ok(all
                    .into_iter()
                    .filter(|name| !exclude.contains(name))
                    .map(|name| format!("{prefix}{name}"))
                    .collect())
            }
            Self::Containers(pod) => {
                let pod = cluster.read(&pod_path(cluster.namespace(), pod.trim_start_matches("pod/"))).await?;
                let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
                Ok(containers.filter_map(|container| container["name"].as_str().map(str::to_owned)).collect())
            }
            Self::Masters => {
                Ok(parse_members(&cluster.read(MEMBERS_PATH).await?).into_iter().map(|row| row.name).collect())
            }
        }
    }
}

async fn list_names(cluster: &Cluster, resource: &Resource) -> Result<Vec<String>, ClientError> {
    let list = cluster.read(&resource.collection_path(Some(cluster.namespace()))).await?;
    let items = list["items"].as_array().into_iter().flatten();
    let names = items.filter_map(|item: &Value| item["metadata"]["name"].as_str());
    // Some kinds, such as roles, allow control characters in names, and the shell would print them.
    Ok(names.filter(|name| !name.contains(char::is_control)).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, Subcommand};
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
    use serde_json::json;

    /// Completes the last word of `text`.
    async fn candidates(cluster: &Cluster, text: &str) -> Option<Vec<String>> {
        let root = crate::Command::augment_subcommands(Command::new("x"));
        let mut words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        let current = words.pop().unwrap();
        let line = CommandLine::parse(&root, &words);
        let command = line.subcommands.iter().fold(&root, |command, verb| command.find_subcommand(verb).unwrap());

        let flag = words.last().filter(|word| word.starts_with('-'));
        let arg = match flag {
            Some(flag) => {
                let shared = <raftsman_client::kubeconfig::Target as clap::Args>::augment_args(Command::new("flags"));
                let of = |command: &Command| {
                    command.get_arguments().find(|arg| arg.get_short() == flag.chars().nth(1)).cloned()
                };
                of(command).or_else(|| of(&shared)).unwrap()
            }
            None => command.get_positionals().next().unwrap().clone(),
        };

        Some(CompletionQuery::for_arg(&arg, &line, &current)?.find(cluster).await.unwrap())
    }

    #[tokio::test]
    async fn completes_types_names_pods_and_namespaces() {
        let fake = FakeCluster::new();
        let server = fake
            .server(|line| {
                let resource = |plural: &str, kind: &str, namespaced: bool| {
                    json!({"resource": plural, "singularResource": kind.to_lowercase(), "responseKind": {"kind": kind},
                           "scope": if namespaced { "Namespaced" } else { "Cluster" }, "verbs": ["list"]})
                };
                let named = |names: &[&str]| {
                    let items: Vec<Value> = names.iter().map(|name| json!({"metadata": {"name": name}})).collect();
                    json!({ "items": items })
                };

                let body = match line {
                    "GET /api" => json!({"kind": "APIGroupDiscoveryList", "items": [{"metadata": {"name": ""}, "versions": [
                        {"version": "v1", "resources": [resource("pods", "Pod", true), resource("namespaces", "Namespace", false)]}]}]}),
                    "GET /apis" => json!({"kind": "APIGroupDiscoveryList", "items": []}),
                    _ if line.ends_with("/pods/web") => json!({"spec": {"containers": [{"name": "main"}, {"name": "side"}]}}),
                    _ if line.ends_with("/namespaces/default/pods") => named(&["web", "db"]),
                    _ if line.ends_with("/v1/namespaces") => named(&["default", "prod"]),
                    _ => Value::Null,
                };
                FakeResponse::Json(200, body.to_string())
            })
            .await;
        let cluster = fake.cluster(&[server.address]).await;

        for (line, expected) in [
            ("x get ", Some(&["pods", "namespaces"][..])),
            ("x get pods,n", Some(&["pods,pods", "pods,namespaces"])),
            ("x delete pod ", Some(&["web", "db"])),
            ("x delete pod web ", Some(&["db"])),
            ("x describe pod/w", Some(&["pod/web", "pod/db"])),
            ("x logs ", Some(&["web", "db"])),
            ("x exec w", Some(&["web", "db"])),
            ("x logs web ", Some(&["main", "side"])),
            ("x logs web -c ", Some(&["main", "side"])),
            ("x get pods -n ", Some(&["default", "prod"])),
            ("x get pods -l ", None),
        ] {
            let expected = expected.map(|expected| expected.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            assert_eq!(candidates(&cluster, line).await, expected, "{line}");
        }
    }
}
