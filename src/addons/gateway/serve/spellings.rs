//! The paths that backends may read a request's path as. None of them may lead past a restricted route.

use crate::plan::normalize::{canonical, lenient};
use percent_encoding::{CONTROLS, percent_decode_str, utf8_percent_encode};

/// The other readings of a canonical path. A rule has matched its first `matched` bytes as they are written.
pub fn readings(path: &str, matched: usize) -> Vec<String> {
    if path.is_ascii() && !path.contains(['%', '\\', ';']) {
        return Vec::new();
    }

    let (prefix, rest) = path.split_at_checked(matched).unwrap_or(("", path));
    let decoded = format!("{prefix}{}", percent_decode_str(rest).decode_utf8_lossy().replace('\n', "%0A"));
    let encoded = format!("{prefix}{}", utf8_percent_encode(rest, CONTROLS));

    let mut spellings = Vec::new();
    for text in [path, &decoded, &encoded] {
        // nginx only separates, and Tomcat only drops parameters.
        let separated = separate(text);
        let plain = without_parameters(text);
        spellings.extend([text.to_owned(), without_parameters(&separated), separate(&plain), separated, plain]);
    }

    let mut readings: Vec<String> =
        spellings.iter().map(|text| merge_segments(text)).filter(|text| text != path).collect();
    readings.sort_unstable();
    readings.dedup();
    readings
}

fn separate(path: &str) -> String {
    path.replace("%2F", "/").replace("%5C", "/").replace('\\', "/")
}

fn without_parameters(path: &str) -> String {
    path.split('/').map(|segment| segment.split(';').next().unwrap_or_default()).collect::<Vec<_>>().join("/")
}

fn merge_segments(path: &str) -> String {
    let segments: Vec<&str> = path.split('/').map(|segment| if segment == "." { "" } else { segment }).collect();
    canonical(&segments.join("/")).into_owned()
}

/// Whether a backend may find a `..` segment in a path, which may have a query.
pub fn has_parent_segment(target: &str) -> bool {
    let path = canonical(target.split('?').next().unwrap_or_default());
    lenient(&path).as_deref().unwrap_or(&path).split('/').any(|segment| segment == "..")
}
