//! The threat model names a test for each claim.

use std::path::Path;
use walkdir::WalkDir;

#[test]
fn named_tests_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("docs/threat-model.md")).unwrap();
    let mut missing: Vec<&str> = page.split('`').skip(1).step_by(2).filter(|span| span.contains('_')).collect();
    assert!(!missing.is_empty());

    let paths = WalkDir::new(root.join("src")).into_iter().map(|entry| entry.unwrap().into_path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
        let source = std::fs::read_to_string(path).unwrap();
        for (name, _) in source.split("fn ").filter_map(|rest| rest.split_once('(')) {
            missing.retain(|test| *test != name);
        }
    }

    assert!(missing.is_empty(), "docs/threat-model.md names tests that do not exist: {missing:?}");
}
