//! Keeps `docs/reference` in step with the code.
//!
//! The lists of commands and metrics are generated, with the descriptions that the code has. Annotations and environment
//! variables are described on their pages, which must list exactly the names that the code has.

mod commands;
mod metrics;
mod sources;

use regex::Regex;
use std::collections::BTreeSet;
use std::path::Path;

/// Names the directory to write the generated pages to, instead of checking them.
const OUTPUT_VARIABLE: &str = "RAFTSMAN_WRITE_REFERENCE";
/// Separates a page's introduction from its generated part.
const MARKER: &str = "<!-- The rest of this page is generated: see CONTRIBUTING.md. -->\n";

fn read_page(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference").join(name)).unwrap()
}

fn check_generated(name: &str, generated: &str) {
    let committed = read_page(name);
    let (introduction, _) = committed.split_once(MARKER).unwrap_or_else(|| panic!("{name} lacks the line {MARKER}"));
    let expected = format!("{introduction}{MARKER}{generated}");

    if let Some(directory) = std::env::var_os(OUTPUT_VARIABLE) {
        std::fs::write(Path::new(&directory).join(name), expected).unwrap();
        return;
    }

    assert!(
        committed == expected,
        "docs/reference/{name} is out of date (first difference: {:?}); regenerate it with\n\
         {OUTPUT_VARIABLE}=docs/reference cargo nextest run --workspace --bin raftsman reference",
        committed.lines().zip(expected.lines()).find(|(old, new)| old != new)
    );
}

/// Checks that each name matching `pattern` in the product's code has a complete table row, and that no row is stale.
fn check_listed(name: &str, pattern: &str) {
    let pattern = Regex::new(pattern).unwrap();
    let files = sources::product_files();
    let used: BTreeSet<&str> =
        files.iter().flat_map(|file| pattern.find_iter(&file.code)).map(|matched| matched.as_str()).collect();

    let page = read_page(name);
    let listed: BTreeSet<&str> = described_names(&page).filter(|name| pattern.is_match(name)).collect();
    assert!(!used.is_empty(), "nothing in the code matches {pattern}");

    let missing: Vec<_> = used.difference(&listed).collect();
    let stale: Vec<_> = listed.difference(&used).collect();
    assert!(
        missing.is_empty() && stale.is_empty(),
        "docs/reference/{name}: add a row with a description for {missing:?}, and remove the rows of {stale:?}"
    );
}

/// The code spans in the first column of the table rows that have no empty cell.
fn described_names(page: &str) -> impl Iterator<Item = &str> {
    let rows = page.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    let complete = rows.filter(|row| row.split('|').all(|cell| !cell.trim().is_empty()));
    complete.filter_map(|row| row.split_once('|')).flat_map(|(first, _)| first.split('`').skip(1).step_by(2))
}

/// Escapes the characters that Markdown would interpret outside code spans.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut in_span = false;
    for character in text.chars() {
        in_span ^= character == '`';
        if !in_span && "\\<*~$|".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[test]
fn commands_are_current() {
    check_generated("commands.md", &commands::render(&crate::program::command_line::command_line()));
}

#[test]
fn metrics_are_current() {
    check_generated("metrics.md", &metrics::render(&sources::product_files()));
}

#[test]
fn labels_and_annotations_are_listed() {
    check_listed("labels-annotations.md", r"[a-z.-]*raftsman\.io/[A-Za-z0-9_.-]*[A-Za-z0-9]");
}

#[test]
fn environment_variables_are_listed() {
    check_listed("commands.md", r"\bRAFTSMAN_[A-Z0-9_]+");
}

#[test]
fn only_a_row_with_a_description_lists_a_name() {
    let page = "`a` in a sentence\n| `b`, `c` | Unlike `d`. |\n| `e` | Pod | |\n| `f` |\n";
    assert_eq!(described_names(page).collect::<Vec<_>>(), ["b", "c"]);
}
