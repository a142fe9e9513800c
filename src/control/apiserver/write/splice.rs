//! Replaces values in an object's JSON text without parsing the rest.

use raftsman_state::Body;
use serde_json::value::RawValue;
use std::ops::Range;

/// The position of a value that was borrowed from `json`.
pub(super) fn range_of(json: &[u8], value: &RawValue) -> Range<usize> {
    let start = value.get().as_ptr().addr() - json.as_ptr().addr();
    start..start + value.get().len()
}

/// Replaces each range with its text. `None` if ranges overlap or lie outside the body.
pub(super) fn splice(body: &Body, mut parts: Vec<(Range<usize>, &str)>) -> Option<Body> {
    parts.sort_unstable_by_key(|(range, _)| range.start);
    let size =
        parts.iter().try_fold(body.json.len(), |size, (range, text)| (size + text.len()).checked_sub(range.len()))?;

    let mut out = Vec::with_capacity(size);
    let mut copied = 0;
    let mut at = body.at;
    for (range, text) in parts {
        out.extend_from_slice(body.json.get(copied..range.start)?);
        out.extend_from_slice(text.as_bytes());
        copied = range.end;
        if let Some(distance) = body.at.and_then(|at| (at as usize).checked_sub(copied)) {
            at = Some(u32::try_from(out.len() + distance).ok()?);
        }
    }
    out.extend_from_slice(body.json.get(copied..)?);

    Some(Body { json: out.into(), at })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_the_revision_moves_with_the_text() {
        let body = Body::spliced(r#"[1,22,"",3]"#, 7).unwrap();
        let spliced = splice(&body, vec![(9..10, "333"), (1..2, "1111"), (3..5, "2")]);
        assert_eq!(spliced, Body::spliced(r#"[1111,2,"",333]"#, 9));
        assert!(spliced.is_some());
        assert_eq!(splice(&body, vec![(1..4, ""), (3..5, "")]), None);
    }
}
