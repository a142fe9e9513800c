//! Names, scope, subresources and printer columns of a kind.

use raftsman_apimachinery::schema::{TypeFacts, facts};
use serde_json::{Value, json};

/// A subresource (`/status`, `/scale`, …).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Subresource {
    /// `status`: get, update, patch.
    Status,
    /// `scale`: get, update, patch; `autoscaling/v1 Scale`.
    Scale,
    /// `binding`: create (pods).
    Binding,
    /// `eviction`: create (pods).
    Eviction,
    /// `log`: get (pods).
    Log,
    /// `exec`: connect (pods).
    Exec,
    /// `attach`: connect (pods).
    Attach,
    /// `portforward`: connect (pods).
    PortForward,
    /// `proxy`: any request to a port (pods, services).
    Proxy,
    /// `finalize`: update (namespaces).
    Finalize,
    /// `token`: create (service accounts).
    Token,
    /// `ephemeralcontainers`: get, update, patch (pods).
    EphemeralContainers,
    /// `resize`: get, update, patch (pods).
    Resize,
    /// `approval`: get, update, patch (certificate signing requests).
    Approval,
}

impl Subresource {
    /// The path segment.
    pub fn path(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Scale => "scale",
            Self::Binding => "binding",
            Self::Eviction => "eviction",
            Self::Log => "log",
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
            Self::Proxy => "proxy",
            Self::Finalize => "finalize",
            Self::Token => "token",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Resize => "resize",
            Self::Approval => "approval",
        }
    }
}

/// A column of `kubectl get` (`meta.k8s.io/v1 TableColumnDefinition`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Header.
    pub name: &'static str,
    /// OpenAPI type: `string`, `integer`, `date`.
    pub kind: &'static str,
    /// OpenAPI format, `name` for the first column.
    pub format: &'static str,
    /// 0 is always shown, 1 with `-o wide`.
    pub priority: i32,
    /// Help text.
    pub description: &'static str,
}

impl Column {
    /// The column as a JSON `TableColumnDefinition`.
    pub fn definition(&self) -> Value {
        json!({
            "name": self.name, "type": self.kind, "format": self.format, "priority": self.priority,
            "description": self.description,
        })
    }
}

/// Names and scope of a served kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KindInfo {
    /// API group; empty for core.
    pub group: &'static str,
    /// Served and stored version.
    pub version: &'static str,
    /// `Deployment`.
    pub kind: &'static str,
    /// `deployments`.
    pub plural: &'static str,
    /// `deployment`.
    pub singular: &'static str,
    /// `deploy`.
    pub short_names: &'static [&'static str],
    /// `all`.
    pub categories: &'static [&'static str],
    pub namespaced: bool,
    pub subresources: &'static [Subresource],
    /// `metadata.generation` counts changes, mostly those of the spec.
    pub counts_generations: bool,
}

impl KindInfo {
    /// The options kind that discovery and OpenAPI list for the `proxy` subresource.
    pub fn proxy_options(&self) -> &'static str {
        match self.plural {
            "pods" => "PodProxyOptions",
            "nodes" => "NodeProxyOptions",
            _ => "ServiceProxyOptions",
        }
    }

    /// `apps/v1`, or `v1` for core.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Group and resource as in storage keys: `apps/deployments`, or `pods` for core.
    pub fn resource(&self) -> String {
        if self.group.is_empty() { self.plural.to_owned() } else { format!("{}/{}", self.group, self.plural) }
    }

    /// Group and resource as in messages: `deployments.apps`, or `pods` for core.
    pub fn qualified_resource(&self) -> String {
        if self.group.is_empty() { self.plural.to_owned() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// The OpenAPI definition name: `io.k8s.api.apps.v1.Deployment`, or `com.example.v1.CronTab` for a custom resource.
    pub fn schema_name(&self) -> String {
        let index = facts::index_of_kind(self.group, self.version, self.kind);
        let built_in = index.and_then(|index| facts::all().get(index)).map(TypeFacts::definition);
        built_in.unwrap_or_else(|| {
            let group: Vec<&str> = self.group.rsplit('.').collect();
            format!("{}.{}.{}", group.join("."), self.version, self.kind)
        })
    }

    pub fn has_subresource(&self, subresource: Subresource) -> bool {
        self.subresources.contains(&subresource)
    }
}
