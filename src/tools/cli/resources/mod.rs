//! API resources: resolves `deploy`, `pods/web` or a manifest's kind to a URL path (kubectl's RESTMapper).

mod arguments;
mod discovery;
#[cfg(test)]
mod tests;

pub use arguments::{Selection, is_selective, parse_arguments, select_from_manifests};
pub use discovery::Catalog;

/// A resource that the server serves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resource {
    /// API group, empty for core.
    pub group: String,
    pub version: String,
    /// Plural name, as in paths.
    pub plural: String,
    pub singular: String,
    pub short_names: Vec<String>,
    pub kind: String,
    pub namespaced: bool,
    pub verbs: Vec<String>,
    /// Categories, such as `all`.
    pub categories: Vec<String>,
    /// Subresources, such as `scale`.
    pub subresources: Vec<String>,
}

impl Resource {
    /// `apps/v1`, `v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The object's `TYPE/NAME` as kubectl prints it, such as `deployment.apps/web` or `pod/web`.
    pub fn qualified(&self, name: &str) -> String {
        let type_name = if self.singular.is_empty() { self.kind.to_lowercase() } else { self.singular.clone() };
        if self.group.is_empty() { format!("{type_name}/{name}") } else { format!("{type_name}.{}/{name}", self.group) }
    }

    /// Path of the collection; across all namespaces if `namespace` is `None`.
    pub fn collection_path(&self, namespace: Option<&str>) -> String {
        let root = if self.group.is_empty() {
            format!("/api/{}", self.version)
        } else {
            format!("/apis/{}/{}", self.group, self.version)
        };
        match namespace {
            Some(namespace) if self.namespaced => {
                format!("{root}/namespaces/{}/{}", escape(namespace), self.plural)
            }
            _ => format!("{root}/{}", self.plural),
        }
    }

    pub fn object_path(&self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection_path(Some(namespace)), escape(name))
    }
}

/// Percent-encodes a path segment or query value, keeping RFC 3986's unreserved characters.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

/// Builds a query string, including the `?`, from the pairs that have a value; empty if none has.
pub fn query(pairs: &[(&str, Option<String>)]) -> String {
    let encoded = pairs.iter().filter_map(|(name, value)| Some(format!("{name}={}", escape(value.as_ref()?))));
    let joined = encoded.collect::<Vec<_>>().join("&");
    if joined.is_empty() { joined } else { format!("?{joined}") }
}
