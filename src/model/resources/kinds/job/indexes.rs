//! The notation for sets of completion indexes, parsed as strictly as upstream's `validateIndexesFormat`.
//!
//! Mirrors Kubernetes' `pkg/apis/batch/validation/validation.go`.

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum IndexError {
    #[error("cannot convert string to integer for index: {0:?}")]
    NotAnInteger(String),
    #[error("invalid index: {0:?}")]
    OutOfRange(String),
    #[error("non-increasing order, previous: {previous}, current: {current}")]
    NotIncreasing { previous: i32, current: i32 },
}

/// Parses ranges such as `1,3-5,7`, which must be increasing and below `limit`.
pub(super) fn parse_ranges(text: &str, limit: i32) -> Result<Vec<(i32, i32)>, IndexError> {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    if text.is_empty() {
        return Ok(ranges);
    }

    for part in text.split(',') {
        let (first, last) = parse_range(part, limit)?;
        if let Some(&(_, previous)) = ranges.last() {
            check_order(previous, first)?;
        }

        ranges.push((first, last));
    }

    Ok(ranges)
}

/// The lowest index that is in both results of [`parse_ranges`].
pub(super) fn first_shared_index(left: &[(i32, i32)], right: &[(i32, i32)]) -> Option<i32> {
    left.iter().find_map(|&(from, to)| {
        let &(first, _) = right.get(right.partition_point(|&(_, last)| last < from))?;

        (first <= to).then_some(first.max(from))
    })
}

fn parse_range(text: &str, limit: i32) -> Result<(i32, i32), IndexError> {
    let Some((first, last)) = text.split_once('-') else {
        return parse_index(text, limit).map(|index| (index, index));
    };

    let first = parse_index(first, limit)?;
    let last = parse_index(last, limit)?;
    check_order(first, last)?;

    Ok((first, last))
}

fn parse_index(text: &str, limit: i32) -> Result<i32, IndexError> {
    let index: i32 = text.parse().map_err(|_| IndexError::NotAnInteger(text.to_owned()))?;

    if (0..limit).contains(&index) { Ok(index) } else { Err(IndexError::OutOfRange(text.to_owned())) }
}

fn check_order(previous: i32, current: i32) -> Result<(), IndexError> {
    if previous < current { Ok(()) } else { Err(IndexError::NotIncreasing { previous, current }) }
}

#[cfg(test)]
mod tests {
    use super::{IndexError, first_shared_index, parse_ranges};

    #[test]
    fn the_lowest_shared_index_is_found() {
        let ranges = [(1, 2), (5, 8)];

        assert_eq!(first_shared_index(&ranges, &[(0, 0), (3, 4), (9, 9)]), None);
        assert_eq!(first_shared_index(&ranges, &[(3, 3), (8, 9)]), Some(8));
        assert_eq!(first_shared_index(&ranges, &[(3, 5)]), Some(5));
    }

    #[test]
    fn ranges_must_increase_and_stay_below_the_limit() {
        assert_eq!(parse_ranges("1,3-5,7", 8), Ok(vec![(1, 1), (3, 5), (7, 7)]));

        for (text, error) in [
            ("1,", IndexError::NotAnInteger(String::new())),
            ("1-8", IndexError::OutOfRange("8".to_owned())),
            ("2-2", IndexError::NotIncreasing { previous: 2, current: 2 }),
            ("1-3,3", IndexError::NotIncreasing { previous: 3, current: 3 }),
        ] {
            assert_eq!(parse_ranges(text, 8), Err(error), "{text}");
        }
    }
}
