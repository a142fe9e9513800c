//! The view of a schema that CEL needs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/common/adaptor.go`.

/// The CEL type of a schema's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Determined at run time. Used for `x-kubernetes-int-or-string`.
    Any,
    /// `type: boolean`.
    Bool,
    /// `type: integer`.
    Int,
    /// `type: number`.
    Double,
    /// `type: string`.
    Text,
    /// `type: string, format: byte`.
    Bytes,
    /// `type: string, format: date`.
    Date,
    /// `type: string, format: date-time`.
    Timestamp,
    /// `type: string, format: duration`.
    Duration,
    /// `type: array`.
    List,
    /// `type: object` with `additionalProperties`.
    Map,
    /// `type: object` with `properties`.
    Object,
}

/// `x-kubernetes-list-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ListType<'a> {
    /// `atomic`: lists are compared item by item.
    #[default]
    Atomic,
    /// `set`: order is ignored, and `+` is a union.
    Set,
    /// `map`: these fields identify an item, order is ignored, and `+` merges.
    Map(&'a [String]),
}

/// A schema node, as expressions see it.
///
/// Untyped properties are invisible: [`Schema::field`] returns `None` for a property with
/// `x-kubernetes-preserve-unknown-fields` and no type, and an expression that names it does not compile. At the root of
/// an object or an `x-kubernetes-embedded-resource`, `apiVersion`, `kind`, `metadata.name` and `metadata.generateName`
/// are fields even if they are not declared.
pub trait Schema: Send + Sync {
    fn kind(&self) -> Kind;

    /// The property of an object, by its name in JSON.
    fn field(&self, name: &str) -> Option<&dyn Schema>;

    /// The items of a list, or the values of a map.
    fn element(&self) -> Option<&dyn Schema>;

    fn list_type(&self) -> ListType<'_> {
        ListType::Atomic
    }

    /// Maximum number of string bytes, list items or map entries that a request can hold; 0 if unknown.
    fn max_size(&self) -> u64 {
        0
    }
}

pub(super) type OptionalSchema<'a> = Option<&'a dyn Schema>;

#[cfg(test)]
mod tests;
