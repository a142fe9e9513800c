//! Size bounds of a schema's values within one request, as upstream computes them to estimate rule costs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/common/schemas.go`.

use super::Structural;
use raftsman_cel::{Kind, Schema as _};
use std::collections::BTreeSet;

const MAX_REQUEST_BYTES: u64 = 3 << 20;

/// Bytes of the shortest valid value as JSON.
fn min_serialized_size(schema: &Structural) -> u64 {
    match schema.kind() {
        Kind::Any | Kind::Int | Kind::Double => 1,
        Kind::Text | Kind::Bytes | Kind::List | Kind::Map => 2,
        Kind::Duration => 3,
        Kind::Bool => 4,
        Kind::Date => 12,
        Kind::Timestamp => 21,
        Kind::Object => {
            let required: BTreeSet<&String> = schema.validation.required.iter().collect();
            let typed = schema.fields.iter().filter(|(_, field)| field.is_typed());
            let needed = typed.filter(|(name, field)| field.default.is_none() && required.contains(name));
            2 + needed.map(|(name, field)| name.len() as u64 + min_serialized_size(field) + 4).sum::<u64>()
        }
    }
}

/// Maximum number of string bytes, list items or map entries.
pub(super) fn max_size(schema: &Structural) -> u64 {
    let limits = &schema.validation;
    let max_elements = |element: Option<&Structural>, overhead: u64| {
        (MAX_REQUEST_BYTES - 2) / (element.map_or(1, min_serialized_size) + overhead)
    };

    match schema.kind() {
        Kind::List => limits.items.max.unwrap_or_else(|| max_elements(schema.items.as_deref(), 1)),
        Kind::Map => limits.properties.max.unwrap_or_else(|| max_elements(schema.entries.as_deref(), 6)),
        Kind::Text | Kind::Any => {
            let lengths = limits.enum_values.iter().map(|value| value.as_str().map_or(0, str::len) as u64);
            let longest = || lengths.max().filter(|_| schema.kind() == Kind::Text);

            // A character takes up to four bytes.
            limits.length.max.map(|chars| chars.saturating_mul(4)).or_else(longest).unwrap_or(MAX_REQUEST_BYTES - 2)
        }
        Kind::Bytes => limits.length.max.unwrap_or(MAX_REQUEST_BYTES - 2),
        Kind::Duration | Kind::Timestamp => 32,
        Kind::Date => 12,
        Kind::Bool | Kind::Int | Kind::Double | Kind::Object => 0,
    }
}

/// How many values of a schema a request can hold.
pub(super) fn max_cardinality(schema: &Structural) -> u64 {
    MAX_REQUEST_BYTES / (min_serialized_size(schema) + 1)
}
