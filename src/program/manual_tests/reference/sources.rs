//! Reads the product's Rust source files, without their tests and comments.

use regex::Regex;
use std::path::Path;
use walkdir::{DirEntry, WalkDir};

pub struct SourceFile {
    /// Relative to `src`.
    pub path: String,
    pub code: String,
}

pub fn product_files() -> Vec<SourceFile> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    // rustfmt leaves only a top-level item's closing brace unindented.
    let tests_and_comments = Regex::new(r"(?m)^#\[cfg\(test\)\]\n.*mod \w+ \{\n(?s:.*?)^\}$|^ *//.*").unwrap();
    let entries = WalkDir::new(&root).into_iter().filter_entry(is_product).map(|entry| entry.unwrap().into_path());
    let files = entries.filter(|path| path.extension().is_some_and(|extension| extension == "rs"));
    files
        .map(|path| SourceFile {
            code: tests_and_comments.replace_all(&std::fs::read_to_string(&path).unwrap(), "").into_owned(),
            path: path.strip_prefix(&root).unwrap().display().to_string(),
        })
        .collect()
}

fn is_product(entry: &DirEntry) -> bool {
    let name = entry.path().file_stem().unwrap_or_default().to_string_lossy();
    !(name.ends_with("tests") || ["testing", "fixture", "fixtures", "node_modules"].contains(&&*name))
}
