//! The notation for sets of completion indexes, parsed as strictly as upstream's `validateIndexesFormat`.

/// Parses ranges such as `1,3-5,7`, which must be increasing and below `limit`.
pub(super) fn parse_ranges(text: &str, limit: i32) -> Result<Vec<(i32, i32)>, String> {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    if text.is_empty() {
        return Ok(ranges);
    }
    for part in text.split(',') {
        let number = |text: &str| {
            let number =
                text.parse::<i32>().map_err(|_| format!("cannot convert string to integer for index: {text:?}"))?;
            if (0..limit).contains(&number) { Ok(number) } else { Err(format!("invalid index: {text:?}")) }
        };
        let (first, last) = match part.split_once('-') {
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(part)?, number(part)?),
        };
        if first > last || (part.contains('-') && first == last) {
            return Err(format!("non-increasing order, previous: {first}, current: {last}"));
        }
        if let Some((_, before)) = ranges.last().filter(|(_, before)| *before >= first) {
            return Err(format!("non-increasing order, previous: {before}, current: {first}"));
        }
        ranges.push((first, last));
    }
    Ok(ranges)
}
