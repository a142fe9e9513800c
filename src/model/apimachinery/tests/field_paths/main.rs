//! Checks the field paths in the workspace's production code against the schemas of the built-in kinds and of our CRDs.
//!
//! A misspelled path reads as empty, and the compiler cannot see it. So each string that reaches an accessor (see
//! [`access::Form`]) must be a chain of fields that ends in the type which the accessor reads. Strings are followed through
//! constants, variables, loops and the parameters of functions. The type at which a path starts is followed through chains,
//! variables, loops and closures, and is taken from a few variable names such as `pod`. `exceptions.yaml` lists the paths
//! into documents without a schema.
//!
//! This cannot catch:
//!
//! - A path that is right for another type, where the type is not known. Any parameter may be of any type, so a single field
//!   name passes there if some type has it, and so does a path that lacks its leading `spec.`.
//! - There too, any name below a field that is a map in some type, such as `resources` or `selector`.
//! - A path that is computed, as by `format!`, or is passed through a struct, a return value, a method of another file, or a
//!   function whose name several files define, or is chosen by `if` or `match`. Such a literal is checked only if it starts
//!   with `spec.`, `status.` or `metadata.`.
//! - The keys in `json!`, the names in patterns, comparisons and serde's attributes, the keys of maps such as labels, and the
//!   values of enumerations.
//! - Anything below a path that `exceptions.yaml` lists.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod access;
mod exceptions;
mod flow;
mod scan;
mod schemas;
mod tokens;

use access::Form;
use exceptions::Exception;
use scan::{Findings, scan};
use schemas::Schemas;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tokens::Source;
use walkdir::WalkDir;

/// About two thirds of the paths of each form. With fewer, the scan no longer fits the code.
const MINIMUM_PATHS: [(Form, usize); 6] = [
    (Form::Method, 1800),
    (Form::Function, 450),
    (Form::Index, 1100),
    (Form::Key, 150),
    (Form::Pointer, 15),
    (Form::Rooted, 1200),
];

struct File {
    /// Relative to `src`.
    name: String,
    text: String,
}

/// The files with an extension below `src`, except those of integration tests and of the dashboard's packages.
fn read_files(extension: &str) -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let entries = WalkDir::new(root).sort_by_file_name().into_iter();
    let entries = entries.filter_entry(|entry| entry.file_name() != "tests" && entry.file_name() != "node_modules");

    let mut files = Vec::new();
    for path in entries.map(|entry| entry.unwrap().into_path()) {
        if path.extension().is_some_and(|found| found == extension) {
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            files.push(File { name, text: std::fs::read_to_string(&path).unwrap() });
        }
    }
    files
}

fn read_schemas() -> Schemas {
    let mut files = read_files("yaml");
    files.retain(|file| file.text.contains("\nkind: CustomResourceDefinition\n"));

    let crds: Vec<Value> = files.iter().map(|file| serde_yaml::from_str(&file.text).expect(&file.name)).collect();
    Schemas::new(&crds)
}

fn production_sources(files: &[File]) -> Vec<Source<'_>> {
    let mut sources: Vec<_> = files.iter().map(|file| Source::parse(&file.name, &file.text)).collect();

    let mut test_modules = BTreeSet::<PathBuf>::new();
    for source in &sources {
        test_modules.extend(source.test_modules.iter().map(|name| Path::new(source.file).with_file_name(name)));
    }

    sources.retain(|source| {
        let module = Path::new(source.file).with_extension("");
        !module.ancestors().any(|module| test_modules.contains(module))
    });
    sources
}

/// What fails the test.
fn problems(findings: &Findings<'_>, exceptions: &[Exception]) -> Vec<String> {
    let mut problems = Vec::new();

    for (path, user) in &findings.invalid {
        if !exceptions.iter().any(|exception| exception.allows(path)) {
            let place = if *user == path.file { String::new() } else { format!(", as src/{user} uses it") };
            problems.push(format!("src/{}:{}: {:?} is not in the schemas{place}", path.file, path.line, path.text));
        }
    }

    let invalid: Vec<_> = findings.invalid.keys().copied().collect();
    for part in exceptions.iter().flat_map(|exception| exception.unused_parts(&invalid)) {
        problems.push(format!("unused exception: {part}"));
    }

    for (form, minimum) in MINIMUM_PATHS {
        let count = findings.checked.get(&form).map_or(0, BTreeSet::len);
        if count < minimum {
            problems.push(format!("found only {count} paths of the form {form:?}"));
        }
    }

    problems
}

#[test]
fn field_paths_in_production_code_are_in_the_schemas() {
    let schemas = read_schemas();
    let files = read_files("rs");
    let sources = production_sources(&files);
    let exceptions: Vec<Exception> = serde_yaml::from_str(include_str!("exceptions.yaml")).unwrap();

    let problems = problems(&scan(&schemas, &sources), &exceptions);

    assert!(
        problems.is_empty(),
        "correct these paths, or edit src/model/apimachinery/tests/field_paths/exceptions.yaml:\n{}",
        problems.join("\n")
    );
}

fn invalid_paths(schemas: &Schemas, code: &str) -> Vec<String> {
    let code = format!("use serde_json::Value; fn f() {{ {code} }}");
    let sources = [Source::parse("example.rs", &code)];

    scan(schemas, &sources).invalid.keys().map(|path| path.text.to_owned()).collect()
}

#[test]
fn a_mistake_is_found_in_each_form() {
    let schemas = read_schemas();

    // The code, with a right and a wrong string for its `@`.
    for (code, right, wrong) in [
        ("o.at(@)", "strategy.type", "stratgy.type"),
        ("o.at(@)", "strategy.type", "type.strategy"),
        ("o.has(@)", "labels.app", "labels.app.name"),
        ("o.has(@)", "template.spec.containers", "template.spec.containers.name"),
        ("o.text(@)", "nodeName", "hostNetwork"),
        ("o.int(@)", "replicas", "nodeName"),
        ("o.flag(@)", "hostNetwork", "replicas"),
        ("o.list(@)", "containers", "nodeName"),
        ("o.map(@)", "labels", "containers"),
        ("o.at(@)", "rollout.order", "rollout.ordre"),
        ("set(&mut o, @, g(1, 2))", "roleRef.name", "roleRef.nmae"),
        ("value::set_default(o, @, 1)", "replicas", "replica"),
        ("remove(o, @)", "replicas", "replica"),
        ("at_mut(o, @)", "replicas", "replica"),
        ("ensure(o, @)", "labels", "lables"),
        ("list_mut(o, @)", "containers", "contaners"),
        ("push(o, @, item)", "containers", "contaners"),
        ("copy(o, old, @)", "replicas", "replica"),
        ("o[@] = 1.into();", "replicas", "replica"),
        (r#"o["metadata"][@]"#, "name", "replicas"),
        (r#"o["spec"]["containers"][0][@]"#, "image", "replicas"),
        ("o.get(@)", "replicas", "replica"),
        (r#"o.get_mut("metadata")?.as_object_mut()?.remove(@)"#, "uid", "replicas"),
        (r#"ensure(o, "metadata")?.insert(@.to_owned(), v)"#, "uid", "replicas"),
        ("o.pointer(@)", "/spec/containers/0/image", "/spec/containers/image"),
        ("Cause::required(@)", "spec.nodeName", "spec.nodename"),
        ("format!(@)", "spec.containers[{index}].image", "spec.containers[{index}].imag"),
        ("o.at(PATH); const PATH: &str = @;", "roleRef.name", "roleRef.nmae"),
        (r#"const ALL: [&str; 2] = ["uid", @]; ALL.iter().any(|path| o.has(path))"#, "name", "nmae"),
        (r#"for (path, text) in [(@, "a b")] { set(o, path, text); }"#, "name", "nmae"),
        (r#"let count = |field| o.at("status").int(field); count(@)"#, "replicas", "port"),
        ("g(o, @); fn g(o: &Value, p: &str) { h(p, o) } fn h(p: &str, o: &Value) { o.at(p); }", "name", "nmae"),
        ("self.g(@); fn g(&self, path: &str) { self.0.at(path); }", "name", "nmae"),
        (r#"let meta = &o["metadata"]; meta.text(@)"#, "uid", "image"),
        (r#"for volume in o.list("spec.volumes") { volume.has(@); }"#, "nfs", "ports"),
        (r#"o.list("spec.containers").iter().flat_map(|c| c.list("env")).any(|e| e.has(@))"#, "value", "image"),
        ("pod.has(@)", "status.podIP", "status.replicas"),
        ("container.has(@)", "resources.limits", "resources.limts"),
    ] {
        assert_eq!(invalid_paths(&schemas, &code.replace('@', &format!("{right:?}"))), [""; 0], "{code}");
        assert_eq!(invalid_paths(&schemas, &code.replace('@', &format!("{wrong:?}"))), [wrong], "{code}");
    }
}

#[test]
fn comments_tests_and_hidden_variables_are_not_mistakes() {
    let schemas = read_schemas();

    for code in [
        "// o.at(\"nmae\")\n",
        r#"#[cfg(test)] mod tests { fn g() { o.at("nmae"); } }"#,
        r#"o["example.com/label"]"#,
        r#"let v = o.at("metadata"); if let Some(v) = g() { v.text("image"); }"#,
        r#"let v = o.at("metadata"); match g() { Some(v) => v.text("image") }"#,
        r#"let v = o.at("metadata"); g(|v| v.text("image"))"#,
    ] {
        assert_eq!(invalid_paths(&schemas, code), [""; 0], "{code}");
    }
}

#[test]
fn unlisted_paths_unused_exceptions_and_too_few_paths_are_problems() {
    let schemas = Schemas::new(&[]);
    let sources = [Source::parse("a/b.rs", r#"fn f() { o.at("listed"); o.at("unlisted"); }"#)];
    let exceptions = "[{reason: why, files: [a/, c/], paths: [listed, gone]}]";
    let exceptions: Vec<Exception> = serde_yaml::from_str(exceptions).unwrap();

    let problems = problems(&scan(&schemas, &sources), &exceptions);

    assert_eq!(
        problems[..4],
        [
            r#"src/a/b.rs:1: "unlisted" is not in the schemas"#,
            "unused exception: c/ (why)",
            "unused exception: gone (why)",
            "found only 2 paths of the form Method",
        ]
    );
    assert_eq!(problems.len(), 3 + MINIMUM_PATHS.len());
}
