//! Authorization for retained logs. A stream requires the same permissions as its live source.

use crate::auth::{Attributes, Decision, UserInfo};
use crate::write::Api;
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use raftsman_logs::model::{ContainerSource, NamespaceRef, Source, StreamInfo};
use raftsman_logs::search::api::SourceKind;
use raftsman_logs::search::{Access, Query};
use raftsman_state::{Key, Resource, View};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct LogAccess {
    api: Arc<Api>,
    user: UserInfo,
    whole: Attributes,
    /// The right that last admitted the query. It is tried first, because finding one may look at every namespace.
    granted: Mutex<Option<Attributes>>,
}

/// An empty `namespace` or `name` means all.
fn attributes(source: SourceKind, namespace: &str, name: &str) -> Attributes {
    let (verb, resource) = match source {
        SourceKind::Containers => ("get", "pods/log"),
        SourceKind::Events => ("list", "events"),
        SourceKind::Hosts => ("get", "nodes/log"),
    };
    let [verb, resource, namespace, name] = [verb, resource, namespace, name].map(str::to_owned);
    Attributes { verb, resource, namespace, name, ..Attributes::default() }
}

/// The right to everything that a query selects.
pub(super) fn whole_right(query: &Query) -> Attributes {
    let name = if query.source == SourceKind::Hosts { query.node.as_deref() } else { query.exact_pod() };
    attributes(query.source, query.namespace.as_deref().unwrap_or_default(), name.unwrap_or_default())
}

impl LogAccess {
    pub(super) fn new(api: Arc<Api>, user: UserInfo, query: &Query) -> Self {
        Self { api, user, whole: whole_right(query), granted: Mutex::new(None) }
    }

    /// Admits a user who may read any part of what the query selects, and records the decision in the audit log.
    ///
    /// # Errors
    /// 403.
    pub(super) fn authorize(&self) -> Result<(), Status> {
        let view = self.api.store().view();
        let mut granted = self.granted.lock();
        *granted = granted.take().filter(|right| self.allows(&view, right)).or_else(|| self.find_right(&view));
        self.api.access().authorize(&view, &self.user, granted.as_ref().unwrap_or(&self.whole))
    }

    /// The namespaces to search for a user who asks for all and may read only some. Otherwise empty.
    pub(super) fn readable_namespaces(&self) -> BTreeSet<String> {
        let view = self.api.store().view();
        if self.right_in(&view, &self.whole.namespace).is_some() {
            return BTreeSet::new();
        }
        self.rights_by_namespace(&view).into_iter().map(|right| right.namespace).collect()
    }

    fn find_right(&self, view: &View) -> Option<Attributes> {
        self.right_in(view, &self.whole.namespace).or_else(|| self.rights_by_namespace(view).into_iter().next())
    }

    /// Empty unless the query spans namespaces.
    fn rights_by_namespace(&self, view: &View) -> Vec<Attributes> {
        if !self.whole.namespace.is_empty() || self.whole.resource == "nodes/log" {
            return Vec::new();
        }
        let namespaces = view.list(&Resource::from("namespaces"), None);
        namespaces.filter_map(|namespace| self.right_in(view, namespace.key.name())).collect()
    }

    /// A right to some of what the query selects in `namespace`.
    fn right_in(&self, view: &View, namespace: &str) -> Option<Attributes> {
        let right = Attributes { namespace: namespace.to_owned(), ..self.whole.clone() };
        if self.allows(view, &right) {
            return Some(right);
        }
        if !right.name.is_empty() || right.resource == "events" {
            return None;
        }
        // All names of a rule have the same rights, so the first stands for them.
        let rules = self.api.access().rbac().rules(view, &self.user, namespace);
        let names = rules.into_iter().filter_map(|rule| rule.resource_names.into_iter().next());
        names.map(|name| Attributes { name, ..right.clone() }).find(|named| self.allows(view, named))
    }

    fn allows(&self, view: &View, attributes: &Attributes) -> bool {
        matches!(self.api.access().decide(view, &self.user, attributes), Decision::Allowed(_))
    }
}

/// The namespace whose bindings count for a stream. For one that was deleted since, only cluster-wide bindings do.
fn scope<'a>(view: &View, namespace: &'a NamespaceRef) -> &'a str {
    let current = view.get(&Key::new(&Resource::from("namespaces"), "", &namespace.name));
    let is_current = current.is_some_and(|current| namespace.uid.as_deref() == Some(&*current.meta.uid));
    if is_current { &namespace.name } else { "" }
}

/// The same for a container, whose description comes from `host`. `None` if the pod is known to be another, or on another
/// node. For a deleted pod, only the namespace's UID backs the claim: a node learns it by running a pod there.
fn pod_scope<'a>(view: &View, host: &str, claimed: &'a ContainerSource) -> Option<&'a str> {
    let Some(pod) = view.by_uid(&claimed.pod_uid) else { return Some(scope(view, &claimed.namespace)) };
    let is_genuine = pod.key == Key::new(&Resource::from("pods"), &claimed.namespace.name, &claimed.pod)
        && pod.meta.field("spec.nodeName") == Some(host);
    is_genuine.then_some(claimed.namespace.name.as_str())
}

impl Access for LogAccess {
    fn check(&self) -> Result<(), String> {
        self.authorize().map_err(|status| status.message)
    }

    fn may_read(&self, stream: &StreamInfo) -> bool {
        let view = self.api.store().view();
        let right = match &stream.source {
            Source::Container(source) => {
                let Some(namespace) = pod_scope(&view, &stream.id.host, source) else { return false };
                attributes(SourceKind::Containers, namespace, &source.pod)
            }
            Source::Events(namespace) => attributes(SourceKind::Events, scope(&view, namespace), ""),
            Source::Host => attributes(SourceKind::Hosts, "", &stream.id.host),
        };
        self.allows(&view, &right)
    }
}
