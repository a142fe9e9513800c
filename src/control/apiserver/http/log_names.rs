//! Rejects a log search for a namespace, node, pod, workload or container that neither exists nor has retained lines.
//!
//! A name is accepted if the user may not list its kind, so that a search does not reveal which objects exist.

use super::logs::to_status;
use crate::auth::{Attributes, Decision, UserInfo};
use crate::write::Api;
use bytes::Bytes;
use futures::StreamExt as _;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_logs::search::api::Frame;
use raftsman_logs::search::{Access, Coordinator, Query, controller_kind};
use raftsman_state::{Key, Resource, View};
use serde_json::Value;
use std::sync::Arc;

pub(super) struct NameCheck<'a> {
    pub api: &'a Arc<Api>,
    pub coordinator: &'a Coordinator,
    pub user: &'a UserInfo,
    /// The name under which the coordinator counts the user's searches.
    pub owner: &'a str,
    pub access: Arc<dyn Access>,
}

impl NameCheck<'_> {
    pub(super) async fn run(self, query: &Query) -> Result<(), Status> {
        for name in self.absent_names(self.api.store().view(), query).await? {
            if self.may_have_lines(name.any_line.clone()).await? {
                continue;
            }

            // The view may lag behind the object's creation.
            let is_ready = self.api.store().health().borrow().ready;
            if is_ready
                && let Ok(current) = self.api.store().read().await
                && !self.absent_names(current, query).await?.contains(&name)
            {
                continue;
            }

            // Clients take 404 for a master without log search.
            return Err(Status::bad_request(name.message));
        }

        Ok(())
    }

    /// Runs on a blocking thread, because finding a container decodes the selected pods.
    async fn absent_names(&self, view: View, query: &Query) -> Result<Vec<AbsentName>, Status> {
        let lookup = Lookup { api: Arc::clone(self.api), user: self.user.clone(), view, query: query.clone() };
        let names = tokio::task::spawn_blocking(move || lookup.absent_names()).await;

        names.map_err(|error| Status::unavailable(format!("the names of the search were not checked: {error}")))
    }

    /// True also if a host did not respond, which the search itself then reports.
    async fn may_have_lines(&self, query: Query) -> Result<bool, Status> {
        let response = self.coordinator.search(query, self.owner, Arc::clone(&self.access)).await;
        let chunks: Vec<Bytes> = response.map_err(|error| to_status(&error))?.collect().await;

        // An empty result is a single frame.
        let frame = serde_json::from_slice::<Frame>(&chunks.concat());

        Ok(!matches!(frame, Ok(Frame::End { .. })))
    }
}

/// A name that no object has.
#[derive(PartialEq)]
struct AbsentName {
    /// Finds a line if the name belonged to an object that was deleted.
    any_line: Query,
    message: String,
}

struct Lookup {
    api: Arc<Api>,
    user: UserInfo,
    view: View,
    query: Query,
}

impl Lookup {
    fn absent_names(&self) -> Vec<AbsentName> {
        let query = &self.query;
        let namespace = query.namespace.as_deref();
        let place = namespace.map_or_else(|| "any namespace".to_owned(), |name| format!("namespace {name:?}"));
        let scope = || Query {
            source: query.source,
            namespace: query.namespace.clone(),
            namespaces: query.namespaces.clone(),
            limit: Some(1),
            ..Query::default()
        };

        let mut names = Vec::new();
        let mut add = |problem: String, any_line: Query| {
            let message = format!("{problem}, and it has no retained lines; check the name");
            names.push(AbsentName { any_line, message });
        };

        if let Some(name) = namespace
            && !self.may_exist(&Resource::from("namespaces"), Some(""), name)
        {
            add(format!("namespace {name:?} not found"), scope());
        }

        if let Some(name) = &query.node
            && !self.may_exist(&Resource::from("nodes"), Some(""), name)
        {
            add(format!("node {name:?} not found"), Query { node: query.node.clone(), ..scope() });
        }

        if let Some(name) = &query.workload
            && !self.may_have_workload(name)
        {
            add(
                format!("workload {name:?} not found in {place}"),
                Query { workload: query.workload.clone(), ..scope() },
            );
        }

        if let Some(name) = query.exact_pod()
            && !self.may_exist(&Resource::from("pods"), namespace, name)
        {
            // Following waits for a pod that starts later.
            if query.follow {
                return names;
            }

            add(format!("pod {name:?} not found in {place}"), Query { pod: query.pod.clone(), ..scope() });
        }

        if let Some(name) = &query.container
            && !self.may_have_container(name)
        {
            let Query { pod, container, workload, label_selector, .. } = query.clone();
            let any_line = Query { pod, container, workload, label_selector, ..scope() };

            add(format!("container {name:?} not found in the selected pods of {place}"), any_line);
        }

        names
    }

    fn may_list(&self, resource: &Resource, namespace: Option<&str>) -> bool {
        let right = Attributes {
            verb: "list".to_owned(),
            group: resource.group().to_owned(),
            resource: resource.plural().to_owned(),
            namespace: namespace.unwrap_or_default().to_owned(),
            ..Attributes::default()
        };

        matches!(self.api.access().decide(&self.view, &self.user, &right), Decision::Allowed(_))
    }

    /// `namespace` is `None` for any, and empty for a cluster-scoped resource.
    fn may_exist(&self, resource: &Resource, namespace: Option<&str>, name: &str) -> bool {
        if !self.may_list(resource, namespace) {
            return true;
        }

        match namespace {
            Some(namespace) => self.view.get(&Key::new(resource, namespace, name)).is_some(),
            None => self.view.list(resource, None).any(|object| object.key.name() == name),
        }
    }

    fn may_have_workload(&self, workload: &str) -> bool {
        let (typed_kind, name) = workload.split_once('/').unwrap_or(("", workload));
        let wanted = controller_kind(typed_kind).or(typed_kind.split('.').next()).unwrap_or_default();
        let kinds = self.api.kinds(&self.view);

        kinds.all().any(|kind| {
            let info = kind.info();
            let is_candidate = if wanted.is_empty() {
                controller_kind(info.kind).is_some()
            } else {
                info.kind.eq_ignore_ascii_case(wanted)
            };
            let namespace = if info.namespaced { self.query.namespace.as_deref() } else { Some("") };

            is_candidate && self.may_exist(&Resource::new(info.group, info.plural), namespace, name)
        })
    }

    fn may_have_container(&self, name: &str) -> bool {
        let query = &self.query;
        let pods = Resource::from("pods");
        if !self.may_list(&pods, query.namespace.as_deref()) {
            return true;
        }

        let prefix = query.pod.as_deref().and_then(|pattern| pattern.split('*').next()).unwrap_or_default();
        let workload = query.workload.as_deref().and_then(|workload| workload.rsplit('/').next());
        // The search rejects an invalid selector.
        let labels = query.label_selector.as_deref().and_then(|text| Selector::parse(text).ok()).unwrap_or_default();

        self.view
            .list(&pods, query.namespace.as_deref())
            .filter(|pod| pod.key.name().starts_with(prefix) && labels.matches(|key| pod.meta.label(key)))
            .filter_map(|pod| serde_json::from_slice::<Value>(&pod.json()).ok())
            .any(|pod| has_container(&pod, name) && workload.is_none_or(|workload| may_belong_to(&pod, workload)))
    }
}

/// Compares prefixes: a Deployment's name begins that of its ReplicaSets, and a CronJob's that of its Jobs.
fn may_belong_to(pod: &Value, workload: &str) -> bool {
    pod.list("metadata.ownerReferences").iter().any(|owner| owner.text("name").starts_with(workload))
}

fn has_container(pod: &Value, name: &str) -> bool {
    let lists = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];

    lists.into_iter().flat_map(|path| pod.list(path)).any(|container| container.text("name") == name)
}
