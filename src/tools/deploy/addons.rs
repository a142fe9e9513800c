//! Finds what a run would remove from the cluster's add-ons, as an outdated cluster file or manifest would.

use crate::input::{GATEWAY_FILE, Manifests};
use crate::plan::{ManifestChange, Plan, Step};
use crate::remote::{Remote, Script};
use crate::session::Session;
use anyhow::Context;
use raftsman_apimachinery::manifest::{self, Document};
use std::collections::BTreeSet;
use std::path::Path;

/// Describes the files and objects that the masters have and the cluster file lacks. The leader prunes them once the
/// manifests are copied.
pub async fn removals(session: &Session<'_>, plan: &Plan) -> anyhow::Result<Vec<String>> {
    let directory = session.input.file.manifests_dir();
    let mut replaced = BTreeSet::new();

    for change in changes(plan) {
        let remote = session.remote(&change.master)?;
        for path in &change.write {
            let content = read(remote, &directory.join(path)).await;
            replaced.insert((path.clone(), content.with_context(|| format!("{}: cannot read {path}", change.master))?));
        }
    }

    Ok([removed_files(plan), removed_objects(&replaced, &session.input.manifests)].concat())
}

fn changes(plan: &Plan) -> impl Iterator<Item = &ManifestChange> {
    plan.steps.iter().flat_map(|step| match step {
        // A new cluster has applied nothing yet.
        Step::CopyManifests(changes) if plan.new_cluster.is_none() => changes.as_slice(),
        _ => &[],
    })
}

/// Empty if the file is new.
async fn read(remote: &dyn Remote, path: &Path) -> anyhow::Result<String> {
    let mut script = Script::default();
    script.set_path("file", path).code(r#"[ ! -e "$file" ] || cat "$file""#);

    Ok(remote.run(&script).await?)
}

fn removed_files(plan: &Plan) -> Vec<String> {
    let deleted: BTreeSet<&str> = changes(plan).flat_map(|change| &change.delete).map(String::as_str).collect();

    let describe = |path: &str| match path {
        GATEWAY_FILE => "the gateway".to_owned(),
        _ => format!("the objects of the add-on {path}"),
    };
    deleted.into_iter().map(describe).collect()
}

/// `replaced` has the path and content of each file that is overwritten. An object that moves to another file stays.
fn removed_objects(replaced: &BTreeSet<(String, String)>, wanted: &Manifests) -> Vec<String> {
    let kept: BTreeSet<_> =
        wanted.iter().flat_map(|(path, text)| objects(path, text)).map(|it| identity(&it)).collect();

    let mut removed = BTreeSet::new();
    for (path, text) in replaced {
        for object in objects(path, text).filter(|object| !kept.contains(&identity(object))) {
            let namespace = object.namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
            removed.insert(format!("{} {namespace}{} from the add-on {path}", object.kind, object.name));
        }
    }

    removed.into_iter().collect()
}

/// Masters apply nothing of an invalid document.
fn objects(path: &str, text: &str) -> impl Iterator<Item = Document> + use<> {
    manifest::parse(path, text).into_iter().flatten()
}

/// Group, kind, namespace and name. Another version is the same object.
fn identity(object: &Document) -> [String; 4] {
    let group = object.api_version.rsplit_once('/').map_or("", |(group, _)| group);

    [group, &object.kind, object.namespace.as_deref().unwrap_or("default"), &object.name].map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_config::GatewayClasses;

    #[test]
    fn deleted_files_are_named_once_unless_the_cluster_is_new() {
        let change = |master: &str| ManifestChange {
            master: master.to_owned(),
            write: vec!["new.yaml".to_owned()],
            delete: vec!["db.yaml".to_owned(), GATEWAY_FILE.to_owned()],
        };
        let mut plan = Plan { steps: vec![Step::CopyManifests(vec![change("m1"), change("m2")])], ..Plan::default() };
        assert_eq!(removed_files(&plan), ["the objects of the add-on db.yaml", "the gateway"]);

        plan.new_cluster = Some("c-1".to_owned());
        assert_eq!(removed_files(&plan), [""; 0]);
    }

    #[test]
    fn objects_are_named_only_if_no_file_has_them_any_more() {
        let object =
            |version: &str, metadata: &str| format!("apiVersion: {version}\nkind: Db\nmetadata: {metadata}\n---\n");
        let old =
            ["{name: upgraded}", "{name: moved}", "{name: dropped, namespace: shop}"].map(|it| object("a.io/v1", it));

        let replaced =
            [("db.yaml".to_owned(), old.concat()), (GATEWAY_FILE.to_owned(), GatewayClasses::Nginx.manifest())];
        let wanted = [
            ("db.yaml".to_owned(), object("a.io/v2", "{name: upgraded}") + &object("a.io/v1", "{name: dropped}")),
            ("other.yaml".to_owned(), object("a.io/v1", "{name: moved, namespace: default}")),
            (GATEWAY_FILE.to_owned(), GatewayClasses::Default.manifest()),
        ];

        let expected =
            ["Db shop/dropped from the add-on db.yaml", "IngressClass nginx from the add-on raftsman-gateway.yaml"];
        assert_eq!(removed_objects(&replaced.into(), &wanted.into()), expected);
    }
}
