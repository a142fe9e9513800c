//! Label and field selectors over what is extracted from objects. Only fields of custom resources need decoding.

use raftsman_api::kind::{Schema, Strategy};
use raftsman_api::selector::{FieldSelector, Selector};
use raftsman_api::status::Status;
use raftsman_state::Object;

/// A selection within a collection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Filter {
    labels: Selector,
    fields: FieldSelector,
    /// Fields that are not extracted from what is stored, for another version or a CRD has them.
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
    /// Reads both selectors as the query has them.
    ///
    /// # Errors
    /// 400 in upstream's words.
    pub(crate) fn parse(kind: &dyn Strategy, labels: &str, fields: &str) -> Result<Self, Status> {
        let labels = Selector::parse(labels)
            .map_err(|error| Status::bad_request(format!("unable to parse requirement: {error}")))?;
        let fields = FieldSelector::parse(fields, kind.selectable_fields())
            .map_err(|error| Status::bad_request(error.to_string()))?;
        // Objects are selected as they are stored.
        let (fields, converted) = fields.parted(|field| is_stored(kind, field));
        Ok(Self { labels, fields: fields.renamed(|field| kind.stored_field(field)), converted })
    }

    /// Some of the selection is left to [`Filter::matches_converted`].
    pub(crate) fn compares_converted(&self) -> bool {
        !self.converted.is_everything()
    }

    /// Whether an object that [`Filter::matches`] is selected, once it is in the version that was asked for.
    pub(crate) fn matches_converted(&self, kind: &dyn Strategy, object: &Object) -> bool {
        if !self.compares_converted() {
            return true;
        }
        let json = kind.shown(&object.json, object.revision).or_else(|| serde_json::from_slice(&object.json).ok());
        let Some(json) = json else { return false };
        let fields = kind.fields(&json);
        self.converted.matches(|field| {
            let (_, value) = fields.iter().find(|(name, _)| *name == field)?;
            Some(value)
        })
    }

    /// Whether a stored object is selected, as far as that can be told of it.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        self.labels.matches(|key| object.meta.label(key))
            && self.fields.matches(|field| match field {
                "metadata.name" => Some(object.key.name()),
                "metadata.namespace" => Some(object.key.namespace()),
                _ => object.meta.field(field),
            })
    }

    /// Everything is selected.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything() && !self.compares_converted()
    }

    /// The one name that can be selected, if the fields say so.
    pub(crate) fn name(&self) -> Option<&str> {
        self.fields.exact("metadata.name")
    }

    /// The one namespace that can be selected, if the fields say so.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.fields.exact("metadata.namespace")
    }
}
