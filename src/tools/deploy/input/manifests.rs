//! Reads the files that the cluster file's `manifests` names.

use anyhow::{Context, anyhow, ensure};
use raftsman_apimachinery::yaml;
use raftsman_config::GatewayClasses;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The most that a master reads from one file.
const MAX_FILE_SIZE: u64 = 3 << 20;
/// Ends a loop of symbolic links.
const MAX_DEPTH: usize = 8;
/// The add-on that the cluster file's `gateway` stands for.
pub const GATEWAY_FILE: &str = "raftsman-gateway.yaml";

/// UTF-8 content by path below the masters' directory.
pub type Manifests = BTreeMap<String, String>;

/// Reads `paths`, which start at `base`. Each keeps its last component as its name.
pub fn read(base: &Path, paths: &[PathBuf]) -> anyhow::Result<Manifests> {
    let mut manifests = Manifests::new();
    for path in paths {
        let added = add_named(&base.join(path), &mut manifests);
        added.with_context(|| format!("manifests: {}", path.display()))?;
    }
    Ok(manifests)
}

/// Adds the manifest that the cluster file's `gateway` stands for.
pub fn add_gateway(classes: GatewayClasses, manifests: &mut Manifests) -> anyhow::Result<()> {
    let manifest = classes.manifest();
    let is_new = manifests.insert(GATEWAY_FILE.to_owned(), manifest).is_none();
    ensure!(is_new, "manifests: the name {GATEWAY_FILE} is taken by `gateway`; remove or rename that entry");
    Ok(())
}

fn add_named(path: &Path, manifests: &mut Manifests) -> anyhow::Result<()> {
    ensure!(path.exists(), "not found; paths are relative to the cluster file");
    let name = path.file_name().context("must end in the name of a file or directory")?;
    ensure!(is_read_by_masters(path), "masters read only *.yaml, *.yml and *.json, and no name that begins with a dot");
    let before = manifests.len();
    add(path, Path::new(name), manifests)?;
    ensure!(manifests.len() > before, "contains no *.yaml, *.yml or *.json file");
    Ok(())
}

fn is_read_by_masters(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    let has_extension = path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json");
    !is_hidden && (has_extension || path.is_dir())
}

fn add(path: &Path, name: &Path, manifests: &mut Manifests) -> anyhow::Result<()> {
    let source = || path.display().to_string();
    if path.is_dir() {
        ensure!(name.components().count() <= MAX_DEPTH, "{} is nested too deeply", source());
        for entry in std::fs::read_dir(path).with_context(source)? {
            let entry = entry.with_context(source)?;
            if is_read_by_masters(&entry.path()) {
                add(&entry.path(), &name.join(entry.file_name()), manifests)?;
            }
        }
        return Ok(());
    }

    // `sha256sum` would escape these on the master.
    let name = name.to_str().filter(|name| !name.contains(|it: char| it.is_control() || it == '\\'));
    let name = name.with_context(|| format!("{path:?} has an unsupported character in its name"))?;

    let content = read_valid(path)?;
    ensure!(manifests.insert(name.to_owned(), content).is_none(), "another entry also has the name {name}");
    Ok(())
}

fn read_valid(path: &Path) -> anyhow::Result<String> {
    let source = path.display().to_string();
    let metadata = std::fs::metadata(path).with_context(|| source.clone())?;
    ensure!(metadata.is_file(), "{source} is not a regular file");
    ensure!(metadata.len() <= MAX_FILE_SIZE, "{source} is larger than {} MiB; split it", MAX_FILE_SIZE >> 20);

    let bytes = std::fs::read(path).with_context(|| source.clone())?;
    let text = yaml::decode_text(&bytes).map_err(|reason| anyhow!("{source}: {reason}"))?;

    let documents = raftsman_cli::manifest::parse(&source, &text);
    ensure!(!documents.is_empty(), "{source} has no objects");
    for document in documents {
        let document = document?;
        ensure!(!document.name.is_empty(), "{}: metadata.name is required", document.location);
    }

    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &str = "apiVersion: v1\r\nkind: ConfigMap\r\nmetadata: { name: a }\r\n";

    #[test]
    fn gateway_has_the_class_nginx_only_on_request() {
        for (classes, expected) in
            [(GatewayClasses::Default, &["raftsman"][..]), (GatewayClasses::Nginx, &["raftsman", "nginx"])]
        {
            let mut manifests = Manifests::new();
            add_gateway(classes, &mut manifests).unwrap();

            let objects = raftsman_cli::manifest::parse(GATEWAY_FILE, &manifests[GATEWAY_FILE]);
            let ingress_classes =
                objects.into_iter().map(Result::unwrap).filter(|object| object.kind == "IngressClass");
            assert_eq!(ingress_classes.map(|class| class.name).collect::<Vec<_>>(), expected);
            assert!(add_gateway(classes, &mut manifests).is_err(), "the user's file would be replaced");
        }
    }

    #[test]
    fn reads_what_masters_read_and_rejects_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| std::fs::write(dir.path().join(name), content).unwrap();
        let read = |paths: &[&str]| read(dir.path(), &paths.iter().map(PathBuf::from).collect::<Vec<_>>());
        std::fs::create_dir(dir.path().join("more")).unwrap();
        write("a.yaml", &format!("\u{feff}{OBJECT}"));
        ["more/a.yaml", "more/.hidden.yaml", "more/notes.txt"].iter().for_each(|name| write(name, OBJECT));
        let expected = ["a.yaml", "more/a.yaml"].map(|name| (name.to_owned(), OBJECT.to_owned()));
        assert_eq!(read(&["a.yaml", "more/"]).unwrap(), expected.into());

        write("invalid.yaml", "kind: ConfigMap");
        write("empty.yaml", "# nothing");
        for (path, expected) in [
            ("none.yaml", "not found"),
            ("invalid.yaml", "apiVersion"),
            ("empty.yaml", "no objects"),
            ("more/notes.txt", "masters read only"),
            ("more/a.yaml", "also has the name a.yaml"),
        ] {
            let error = format!("{:#}", read(&["a.yaml", path]).unwrap_err());
            assert!(error.starts_with(&format!("manifests: {path}: ")) && error.contains(expected), "{error}");
        }
    }
}
