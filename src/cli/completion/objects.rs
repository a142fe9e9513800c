//! What a cluster has that may stand in a command line.

use crate::completion::Line;
use crate::connect::{Cluster, Failure};
use crate::members::{PATH, rows};
use crate::pods::pod_path;
use crate::resources::{Catalog, Resource};
use clap::Arg;
use serde_json::Value;

/// What may come next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Types, behind this beginning of a list: `rc,`.
    Types(String),
    /// Names of a type, each behind a beginning that says the type, but for those that are there already.
    Names { word: String, before: String, but: Vec<String> },
    /// The containers of a pod.
    Containers(String),
    /// Hosts that are masters.
    Masters,
}

impl Wanted {
    /// By the argument and what stands before it; `None`: nothing that a cluster knows.
    pub(super) fn of(arg: &Arg, line: &Line, current: &str) -> Option<Self> {
        let value = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        let names = |word: &str| Self::Names { word: word.to_owned(), before: String::new(), but: Vec::new() };
        let typed = |word: &str| Self::Names { word: word.to_owned(), before: format!("{word}/"), but: Vec::new() };
        let slash = current.split_once('/').map(|(word, _)| word);
        let verb = line.verbs.first().map_or("", String::as_str);
        match (arg.get_id().as_str(), value) {
            ("namespace", _) => Some(names("namespaces")),
            (_, "TYPE NAME") => Some(match (slash, line.words.first()) {
                (Some(word), _) => typed(word),
                (None, Some(first)) if !first.contains('/') => {
                    Self::Names { word: first.clone(), before: String::new(), but: line.words[1..].to_vec() }
                }
                _ => Self::Types(current.rsplit_once(',').map_or(String::new(), |(head, _)| format!("{head},"))),
            }),
            ("container", _) => Some(Self::Containers(line.words.first()?.clone())),
            (_, "POD CONTAINER") if !line.words.is_empty() => Some(Self::Containers(line.words[0].clone())),
            (_, "POD" | "POD CONTAINER") => Some(slash.map_or_else(|| names("pods"), typed)),
            ("name", _) if verb == "top" => Some(names(line.verbs.get(1)?)),
            ("nodes", _) if verb == "check" => Some(names("nodes")),
            ("node", _) if verb == "logs" => Some(names("nodes")),
            ("master", _) if verb == "members" => Some(Self::Masters),
            _ => None,
        }
    }

    pub(super) async fn find(&self, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Types(before) => {
                let catalog = Catalog::fetch(cluster).await?;
                let listed = |resource: &&Resource| resource.verbs.iter().any(|verb| verb == "list");
                let types =
                    catalog.resources.iter().filter(listed).map(|resource| format!("{before}{}", resource.plural));
                Ok(types.collect())
            }
            Self::Names { word, before, but } => {
                let catalog = Catalog::fetch(cluster).await?;
                let all = listed(cluster, catalog.find(word)?).await?;
                Ok(all.into_iter().filter(|name| !but.contains(name)).map(|name| format!("{before}{name}")).collect())
            }
            Self::Containers(pod) => {
                let pod = cluster.read(&pod_path(cluster.namespace(), pod.trim_start_matches("pod/"))).await?;
                let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
                Ok(containers.filter_map(|container| container["name"].as_str().map(str::to_owned)).collect())
            }
            Self::Masters => Ok(rows(&cluster.read(PATH).await?).into_iter().map(|row| row.name).collect()),
        }
    }
}

async fn listed(cluster: &Cluster, resource: &Resource) -> Result<Vec<String>, Failure> {
    let list = cluster.read(&resource.collection(Some(cluster.namespace()))).await?;
    let items = list["items"].as_array().into_iter().flatten();
    let names = items.filter_map(|item: &Value| item["metadata"]["name"].as_str());
    // Some kinds, such as roles, allow control characters in names, and the shell would print them.
    Ok(names.filter(|name| !name.contains(char::is_control)).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::connect::fake::{Answer, Fake};
    use clap::{Command, Subcommand};
    use serde_json::json;

    /// What may follow a line whose last word is begun.
    async fn next(cluster: &Cluster, text: &str) -> Option<Vec<String>> {
        let root = crate::Command::augment_subcommands(Command::new("x"));
        let mut words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        let current = words.pop().unwrap();
        let line = Line::read(&root, &words);
        let command = line.verbs.iter().fold(&root, |command, verb| command.find_subcommand(verb).unwrap());
        let flag = words.last().filter(|word| word.starts_with('-'));
        let arg = match flag {
            Some(flag) => {
                let shared = <crate::kubeconfig::Target as clap::Args>::augment_args(Command::new("flags"));
                let of = |command: &Command| {
                    command.get_arguments().find(|arg| arg.get_short() == flag.chars().nth(1)).cloned()
                };
                of(command).or_else(|| of(&shared)).unwrap()
            }
            None => command.get_positionals().next().unwrap().clone(),
        };
        Some(Wanted::of(&arg, &line, &current)?.find(cluster).await.unwrap())
    }

    #[tokio::test]
    async fn types_names_pods_and_namespaces_are_proposed() {
        let fake = Fake::new();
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
                Answer::Json(200, body.to_string())
            })
            .await;
        let cluster = fake.cluster(&[server.address]).await;
        for (line, wanted) in [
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
            let wanted = wanted.map(|wanted| wanted.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            assert_eq!(next(&cluster, line).await, wanted, "{line}");
        }
    }
}
