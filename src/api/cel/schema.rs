//! What expressions need to know of a schema.

/// How the values of a schema read in expressions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Anything: its type shows when it is evaluated. For `x-kubernetes-int-or-string`.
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

/// What the order of a list's items means (`x-kubernetes-list-type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Items<'a> {
    /// `atomic`: lists are equal if their items are, one by one.
    #[default]
    Atomic,
    /// `set`: the order says nothing, and `+` is a union.
    Set,
    /// `map`: items are told apart by these fields, the order says nothing, and `+` merges.
    Map(&'a [String]),
}

/// A node of a schema, as expressions see it.
///
/// What has no type that expressions can tell is not there for them: [`Schema::field`] answers `None` for a property with
/// `x-kubernetes-preserve-unknown-fields` and no type, and an expression that names it does not compile. At the root of an
/// object and of `x-kubernetes-embedded-resource`, `apiVersion`, `kind`, `metadata.name` and `metadata.generateName` are
/// fields even if no property says so.
pub trait Schema: Send + Sync {
    /// How a value here reads.
    fn kind(&self) -> Kind;

    /// The property of an object, by its name in JSON.
    fn field(&self, name: &str) -> Option<&dyn Schema>;

    /// The items of a list, or the values of a map.
    fn element(&self) -> Option<&dyn Schema>;

    /// What the order of a list's items means.
    fn items(&self) -> Items<'_> {
        Items::Atomic
    }

    /// Most bytes of a text, items of a list or entries of a map that a request can bring; 0 if that is not known.
    fn size_most(&self) -> u64 {
        0
    }
}

/// A schema, where there is one.
pub(super) type Known<'a> = Option<&'a dyn Schema>;
