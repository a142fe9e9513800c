//! How much of a schema's values fits into a request. The figures are those by which upstream estimates the cost of rules.

use super::Structural;
use crate::cel::{Kind, Schema as _};
use std::collections::BTreeSet;

/// Bytes of the largest request.
const REQUEST: u64 = 3 << 20;

/// Bytes of the shortest value, in JSON.
fn least(schema: &Structural) -> u64 {
    match schema.kind() {
        Kind::Any | Kind::Int | Kind::Double => 1,
        Kind::Text | Kind::Bytes | Kind::List | Kind::Map => 2,
        Kind::Duration => 3,
        Kind::Bool => 4,
        Kind::Date => 12,
        Kind::Timestamp => 21,
        Kind::Object => {
            let required: BTreeSet<&String> = schema.limits.required.iter().collect();
            let needed =
                schema.fields.iter().filter(|(name, field)| field.default.is_none() && required.contains(name));
            2 + needed.map(|(name, field)| name.len() as u64 + least(field) + 4).sum::<u64>()
        }
    }
}

/// Most bytes of a text, items of a list or entries of a map.
pub(super) fn most(schema: &Structural) -> u64 {
    let limits = &schema.limits;
    let fitting = |of: Option<&Structural>, besides: u64| (REQUEST - 2) / (of.map_or(1, least) + besides);
    match schema.kind() {
        Kind::List => limits.items.most.unwrap_or_else(|| fitting(schema.items.as_deref(), 1)),
        Kind::Map => limits.entries.most.unwrap_or_else(|| fitting(schema.entries.as_deref(), 6)),
        Kind::Text => {
            let longest = || limits.values.iter().map(|one| one.as_str().map_or(0, str::len) as u64).max();
            // A letter has up to four bytes.
            limits.length.most.map(|letters| letters.saturating_mul(4)).or_else(longest).unwrap_or(REQUEST - 2)
        }
        _ => 0,
    }
}

/// How many values of a schema a request can hold.
pub(super) fn count_most(schema: &Structural) -> u64 {
    REQUEST / (least(schema) + 1)
}
