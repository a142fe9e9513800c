//! Who may read which retained logs. The rights are those for the live source of a stream.

use crate::auth::{Attributes, Decision, UserInfo};
use crate::write::Api;
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use raftsman_logs::model::{NamespaceRef, Source, StreamInfo};
use raftsman_logs::search::api::SourceKind;
use raftsman_logs::search::{Access, Query};
use raftsman_state::{Key, Resource, View};
use std::sync::Arc;

pub(super) struct LogAccess {
    api: Arc<Api>,
    user: UserInfo,
    /// The right to everything that the query selects.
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

impl LogAccess {
    pub(super) fn new(api: Arc<Api>, user: UserInfo, query: &Query) -> Self {
        let name = if query.source == SourceKind::Hosts { &query.node } else { &query.pod };
        let namespace = query.namespace.as_deref().unwrap_or_default();
        let whole = attributes(query.source, namespace, name.as_deref().unwrap_or_default());
        Self { api, user, whole, granted: Mutex::new(None) }
    }

    /// Admits a user who may read any part of what the query selects, and records the decision in the audit log.
    ///
    /// # Errors
    /// 403.
    pub(super) fn authorize(&self) -> Result<(), Status> {
        let view = self.api.store.view();
        let mut granted = self.granted.lock();
        *granted = granted.take().filter(|right| self.allows(&view, right)).or_else(|| self.find_right(&view));
        self.api.access.authorize(&view, &self.user, granted.as_ref().unwrap_or(&self.whole))
    }

    fn find_right(&self, view: &View) -> Option<Attributes> {
        let mut namespaces = vec![self.whole.namespace.as_str()];
        if self.whole.namespace.is_empty() && self.whole.resource != "nodes/log" {
            namespaces.extend(view.list(&Resource::from("namespaces"), None).map(|namespace| namespace.key.name()));
        }
        namespaces.into_iter().find_map(|namespace| {
            let right = Attributes { namespace: namespace.to_owned(), ..self.whole.clone() };
            if self.allows(view, &right) {
                return Some(right);
            }
            if !right.name.is_empty() || right.resource == "events" {
                return None;
            }
            // All names of a rule have the same rights, so the first stands for them.
            let rules = self.api.access.rbac().rules(view, &self.user, namespace);
            let names = rules.into_iter().filter_map(|rule| rule.resource_names.into_iter().next());
            names.map(|name| Attributes { name, ..right.clone() }).find(|named| self.allows(view, named))
        })
    }

    fn allows(&self, view: &View, attributes: &Attributes) -> bool {
        matches!(self.api.access.decide(view, &self.user, attributes), Decision::Allowed(_))
    }
}

/// The namespace whose bindings count for a stream. For one that was deleted since, only cluster-wide bindings do.
fn scope<'a>(view: &View, namespace: &'a NamespaceRef) -> &'a str {
    let current = view.get(&Key::new(&Resource::from("namespaces"), "", &namespace.name));
    let is_current = current.is_some_and(|current| namespace.uid.as_deref() == Some(&*current.meta.uid));
    if is_current { &namespace.name } else { "" }
}

impl Access for LogAccess {
    fn check(&self) -> Result<(), String> {
        self.authorize().map_err(|status| status.message)
    }

    fn may_read(&self, stream: &StreamInfo) -> bool {
        let view = self.api.store.view();
        let right = match &stream.source {
            Source::Container(source) => {
                attributes(SourceKind::Containers, scope(&view, &source.namespace), &source.pod)
            }
            Source::Events(namespace) => attributes(SourceKind::Events, scope(&view, namespace), ""),
            Source::Host => attributes(SourceKind::Hosts, "", &stream.id.host),
        };
        self.allows(&view, &right)
    }
}
