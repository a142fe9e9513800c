//! Label and field selectors, matched against the metadata extracted from stored objects. Only fields of custom
//! resources require decoding.

use super::scope::{Dimension, NODE_FIELD, Scope};
use raftsman_apimachinery::selector::{FieldSelector, Selector};
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::{Schema, Strategy};
use raftsman_state::Object;

/// The label and field selectors of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Filter {
    labels: Selector,
    fields: FieldSelector,
    /// Selectors on fields that are not extracted from the stored object, because they belong to another version or to
    /// a CRD.
    converted: FieldSelector,
}

/// Whether a field can be compared by what was extracted when the object was written. Not for custom resources: their CRD may have
/// made the field selectable, or given it a default, since then.
fn is_stored(kind: &dyn Strategy, field: &str) -> bool {
    let extracted = |stored: &dyn Strategy| stored.selectable_fields().contains(&kind.stored_field(field));
    matches!(field, "metadata.name" | "metadata.namespace")
        || matches!(kind.schema(), Schema::BuiltIn(_)) && kind.stored_as().is_none_or(extracted)
}

impl Filter {
    /// Parses both selectors from their query strings.
    ///
    /// # Errors
    ///
    /// 400, with upstream's message.
    pub(crate) fn parse(kind: &dyn Strategy, labels: &str, fields: &str) -> Result<Self, Status> {
        let labels = Selector::parse(labels)
            .map_err(|error| Status::bad_request(format!("unable to parse requirement: {error}")))?;
        let fields = FieldSelector::parse(fields, kind.selectable_fields())
            .map_err(|error| Status::bad_request(error.to_string()))?;
        // Objects are matched in their stored version.
        let (fields, converted) = fields.partition(|field| is_stored(kind, field));
        Ok(Self { labels, fields: fields.map_fields(|field| kind.stored_field(field)), converted })
    }

    /// Whether some selectors are left to [`Filter::matches_converted`].
    pub(crate) fn needs_conversion(&self) -> bool {
        !self.converted.is_everything()
    }

    /// Whether an object that passed [`Filter::matches`] still matches after conversion to the requested version.
    pub(crate) fn matches_converted(&self, kind: &dyn Strategy, object: &Object) -> bool {
        if !self.needs_conversion() {
            return true;
        }

        let json = kind
            .convert_stored(&object.json(), object.revision)
            .or_else(|| serde_json::from_slice(&object.json()).ok());
        let Some(json) = json else { return false };

        let fields = kind.fields(&json);
        self.converted.matches(|field| {
            let (_, value) = fields.iter().find(|(name, _)| *name == field)?;
            Some(value)
        })
    }

    /// Whether a stored object matches the selectors that need no conversion.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        self.labels.matches(|key| object.meta.label(key))
            && self.fields.matches(|field| match field {
                "metadata.name" => Some(object.key.name()),
                "metadata.namespace" => Some(object.key.namespace()),
                _ => object.meta.field(field),
            })
    }

    /// Whether the filter matches all objects.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything() && !self.needs_conversion()
    }

    /// The exact name that the field selector requires, if any.
    pub(crate) fn name(&self) -> Option<&str> {
        self.fields.exact_match("metadata.name")
    }

    /// The exact namespace that the field selector requires, if any.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.fields.exact_match("metadata.namespace")
    }

    /// The exact node that the field selector requires, if any. It is empty for unbound pods.
    pub(crate) fn node(&self) -> Option<&str> {
        self.fields.exact_match(NODE_FIELD)
    }

    /// The narrowest scope that contains all matches in a namespace, or in all namespaces if it is empty.
    pub(crate) fn scope(&self, namespace: &str) -> Scope {
        let namespace = if namespace.is_empty() { self.namespace() } else { Some(namespace) };
        let candidates =
            [(Dimension::Name, self.name()), (Dimension::Node, self.node()), (Dimension::Namespace, namespace)];
        let narrowest = candidates.into_iter().find_map(|(dimension, value)| Some(Scope::new(dimension, value?)));
        narrowest.unwrap_or_else(|| Scope::new(Dimension::All, ""))
    }
}
