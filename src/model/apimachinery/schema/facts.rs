//! Zero-copy parser for `types.txt`, the metadata of the built-in Kubernetes types.
//!
//! ```text
//! io.k8s.api.core.v1                        a package
//!  Service kind=/v1/Service                 a type and its attributes
//!   ports []ServicePort 1 - list-type=map   a field: name, shape, protobuf number, flags, attributes
//! ```
//!
//! A shape is a primitive such as `string` or `int32`, or a type name, qualified if it is in another package; `[]`
//! marks a list and `{}` a map. The number `2.5` is field 5 of the message in field 2, which JSON inlines; a trailing
//! `w` marks a list wrapped in its own message, and `-` means no number. Flags: `r` is required, `p` is a pointer in
//! upstream's Go type, and `e` is written by Go even when empty.

use std::collections::HashMap;
use std::sync::OnceLock;

const TYPES_TXT: &str = include_str!("types.txt");

/// The metadata of one type. All strings borrow from `types.txt`.
#[derive(Debug, Clone, Copy)]
pub struct TypeFacts {
    /// `io.k8s.api.core.v1`.
    pub package: &'static str,
    /// `Service`.
    pub name: &'static str,
    attributes: &'static str,
    fields: &'static str,
}

/// The metadata of one field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldFacts {
    /// The JSON name.
    pub name: &'static str,
    /// The type expression, such as `[]ServicePort`.
    pub shape: &'static str,
    number: &'static str,
    flags: &'static str,
    attributes: &'static str,
}

/// Finds `key=value` in a space-separated list.
fn find_attribute(attributes: &'static str, key: &str) -> Option<&'static str> {
    attributes.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

impl TypeFacts {
    /// The OpenAPI definition name: `io.k8s.api.core.v1.Service`.
    pub fn definition(&self) -> String {
        format!("{}.{}", self.package, self.name)
    }

    pub fn attribute(&self, key: &str) -> Option<&'static str> {
        find_attribute(self.attributes, key)
    }

    /// The GVKs of this type.
    pub fn kinds(&self) -> impl Iterator<Item = [&'static str; 3]> {
        let attributes = self.attributes;
        attributes.split(' ').filter_map(|word| {
            let mut parts = word.strip_prefix("kind=")?.split('/');
            Some([parts.next()?, parts.next()?, parts.next()?])
        })
    }

    /// The fields, in upstream's order.
    pub fn fields(&self) -> impl Iterator<Item = FieldFacts> {
        self.fields.lines().filter_map(|line| {
            let mut parts = line.trim_start().splitn(5, ' ');
            let name = parts.next()?;
            let shape = parts.next()?;
            let number = parts.next()?;
            let flags = parts.next()?;
            Some(FieldFacts { name, shape, number, flags, attributes: parts.next().unwrap_or("") })
        })
    }
}

impl FieldFacts {
    pub fn is_required(&self) -> bool {
        self.flags.contains('r')
    }

    /// Whether the Go field is a pointer, so that an empty value differs from an absent one.
    pub fn is_pointer(&self) -> bool {
        self.flags.contains('p')
    }

    pub fn is_written_when_empty(&self) -> bool {
        self.flags.contains('e')
    }

    /// The protobuf field number, preceded by those of the enclosing messages that JSON inlines. Empty if protobuf
    /// lacks the field.
    pub fn protobuf_numbers(&self) -> impl Iterator<Item = u32> {
        self.number.trim_end_matches('w').split('.').filter_map(|number| number.parse().ok())
    }

    /// Whether protobuf wraps the list in its own message, as field 1.
    pub fn is_wrapped(&self) -> bool {
        self.number.ends_with('w')
    }

    /// Returns an attribute other than `enum`.
    pub fn attribute(&self, key: &str) -> Option<&'static str> {
        find_attribute(self.attributes, key)
    }

    /// Empty if any value is allowed.
    pub fn enum_values(&self) -> impl Iterator<Item = &'static str> {
        // The empty string may be one of the values.
        self.attributes.split_once("enum=").into_iter().flat_map(|(_, values)| values.split(','))
    }
}

/// All types, ordered by package and name.
pub fn all() -> &'static [TypeFacts] {
    static ALL: OnceLock<Vec<TypeFacts>> = OnceLock::new();
    ALL.get_or_init(|| parse(TYPES_TXT))
}

/// Returns the index in [`all`] of a definition name (`io.k8s.api.core.v1.Pod`).
pub fn index_of(definition: &str) -> Option<usize> {
    let wanted = definition.rsplit_once('.')?;
    all().binary_search_by(|facts| (facts.package, facts.name).cmp(&wanted)).ok()
}

/// Returns the index in [`all`] of a kind's type, or `None` if the kind is not built in.
pub fn index_of_kind(group: &str, version: &str, kind: &str) -> Option<usize> {
    static KINDS: OnceLock<HashMap<[&str; 3], usize>> = OnceLock::new();
    let kinds = KINDS.get_or_init(|| {
        let entries =
            |(index, facts): (usize, &TypeFacts)| facts.kinds().map(move |kind| (kind, index)).collect::<Vec<_>>();
        all().iter().enumerate().flat_map(entries).collect()
    });
    kinds.get(&[group, version, kind]).copied()
}

/// Resolves a type name in `package` to a definition name. Returns `None` for a primitive.
pub fn reference(package: &str, type_name: &str) -> Option<String> {
    if type_name.contains('.') {
        return Some(type_name.to_owned());
    }
    type_name.starts_with(|first: char| first.is_ascii_uppercase()).then(|| format!("{package}.{type_name}"))
}

fn parse(text: &'static str) -> Vec<TypeFacts> {
    let mut all = Vec::new();
    let mut package = "";
    let mut rest = text;

    while let Some((line, after)) = rest.split_once('\n') {
        rest = after;
        let Some(head) = line.strip_prefix(' ') else {
            package = line;
            continue;
        };

        let mut end = 0;
        while after.get(end..).is_some_and(|fields| fields.starts_with("  ")) {
            end += after.get(end..).and_then(|fields| fields.find('\n')).map_or(after.len(), |length| length + 1);
        }
        let (fields, after) = after.split_at_checked(end).unwrap_or((after, ""));
        rest = after;

        let (name, attributes) = head.split_once(' ').unwrap_or((head, ""));
        all.push(TypeFacts { package, name, attributes, fields });
    }

    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(definition: &str, name: &str) -> FieldFacts {
        all()[index_of(definition).unwrap()].fields().find(|field| field.name == name).unwrap()
    }

    #[test]
    fn all_types_and_references_resolve() {
        assert!(all().len() > 700, "{}", all().len());
        for (index, facts) in all().iter().enumerate() {
            assert_eq!(index_of(&facts.definition()), Some(index));
            for field in facts.fields() {
                let word = field.shape.trim_start_matches(['[', ']', '{', '}']);
                if let Some(name) = reference(facts.package, word) {
                    assert!(index_of(&name).is_some(), "{}.{}: {name}", facts.name, field.name);
                }
            }
        }
    }

    #[test]
    fn metadata_matches_upstream() {
        let protocol = field("io.k8s.api.core.v1.ServicePort", "protocol");
        assert_eq!(protocol.enum_values().collect::<Vec<_>>(), ["SCTP", "TCP", "UDP"]);
        assert_eq!(protocol.attribute("default"), Some("\"TCP\""));
        assert_eq!(protocol.protobuf_numbers().collect::<Vec<_>>(), [2]);

        let exec = field("io.k8s.api.core.v1.Probe", "exec");
        assert!(exec.is_pointer() && !exec.is_required());
        assert_eq!(exec.protobuf_numbers().collect::<Vec<_>>(), [1, 1], "nested in the handler, which JSON inlines");

        let kind = field("io.k8s.api.core.v1.Pod", "kind");
        assert_eq!(kind.protobuf_numbers().count(), 0);
        assert!(field("io.k8s.apimachinery.pkg.apis.meta.v1.APIResource", "verbs").is_wrapped());

        let usages = field("io.k8s.api.certificates.v1.CertificateSigningRequestSpec", "usages");
        assert!(usages.enum_values().any(|value| value == "server auth"), "values may have spaces");
        assert_eq!(field("io.k8s.api.core.v1.HostPathVolumeSource", "type").enum_values().next(), Some(""));

        let pod = all()[index_of("io.k8s.api.core.v1.Pod").unwrap()];
        assert_eq!(pod.kinds().collect::<Vec<_>>(), [["", "v1", "Pod"]]);
        assert_eq!(index_of_kind("apps", "v1", "Deployment"), index_of("io.k8s.api.apps.v1.Deployment"));
        assert_eq!(index_of_kind("apps", "v1", "Pod"), None);
    }
}
