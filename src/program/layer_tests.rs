//! Checks that the folders of `src` are the layers of docs/architecture.md, and that no crate depends on a later one.

use regex::Regex;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    path: Option<PathBuf>,
    kind: Option<String>,
}

/// The crates of the page's table, lowest first, as `LAYER/CRATE`.
fn documented_crates() -> Vec<String> {
    let page = std::fs::read_to_string(Path::new(ROOT).join("docs/architecture.md")).unwrap();
    let link = Regex::new(r"\(\.\./src/(\w+/[\w-]+)/lib\.rs\)").unwrap();
    let rows = page.lines().filter(|line| line.starts_with('|'));

    rows.flat_map(|row| link.captures_iter(row)).map(|captures| captures[1].to_owned()).collect()
}

fn layer_of(name: &str) -> &str {
    name.split_once('/').unwrap().0
}

fn entries(directory: &Path) -> Vec<String> {
    let names = directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with('.')).collect()
}

fn workspace() -> Metadata {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(ROOT).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn src_holds_only_the_documented_layers_and_crates() {
    let source = Path::new(ROOT).join("src");
    let mut found = BTreeSet::new();
    for layer in entries(&source).iter().filter(|name| !["main.rs", "program"].contains(&name.as_str())) {
        assert!(source.join(layer).is_dir(), "src/{layer}: move it into a crate, or into src/program");
        found.extend(entries(&source.join(layer)).iter().map(|name| format!("{layer}/{name}")));
    }

    let crates = documented_crates();
    assert_eq!(found, BTreeSet::from_iter(crates.clone()), "src (left) differs from docs/architecture.md (right)");

    let mut layers: Vec<&str> = crates.iter().map(|name| layer_of(name)).collect();
    layers.dedup();
    assert_eq!(layers.len(), BTreeSet::from_iter(&layers).len(), "list each layer's crates together: {layers:?}");
}

#[test]
fn no_crate_depends_on_a_later_one() {
    let crates = documented_crates();
    let source = Path::new(ROOT).join("src");
    let position = |directory: &Path| crates.iter().position(|name| source.join(name) == directory);

    let mut checked = 0;
    let mut upward = Vec::new();
    for package in workspace().packages {
        let Some(own) = position(package.manifest_path.parent().unwrap()) else { continue };
        checked += 1;

        for Dependency { path, kind } in package.dependencies {
            let Some(path) = path else { continue };

            // Tests may also use the rest of their own layer, and the mocks in chaos-tests.
            let is_for_tests = kind.as_deref() == Some("dev");
            let is_allowed = match position(&path) {
                Some(other) => other < own || (is_for_tests && layer_of(&crates[other]) == layer_of(&crates[own])),
                None => is_for_tests,
            };
            if !is_allowed {
                upward.push(format!("{} depends on {}", crates[own], path.display()));
            }
        }
    }

    assert_eq!(checked, crates.len(), "a documented crate is not in the workspace");
    assert!(upward.is_empty(), "these run against the order in docs/architecture.md: {upward:#?}");
}
