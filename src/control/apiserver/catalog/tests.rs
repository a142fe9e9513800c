use super::*;
use crate::derived::testing::{Stored, any_name, apply, assert_agrees_with_rebuild};
use raftsman_state::State;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// An established CRD, whose field `size` has a default.
fn crd(group: &str, plural: &str, version: &str, default: &str) -> Value {
    let schema = json!({ "type": "object", "properties": { "size": { "type": "string", "default": default } } });
    let version = json!({ "name": version, "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } });

    json!({
        "spec": { "group": group, "versions": [version] },
        "status": {
            "acceptedNames": { "plural": plural, "kind": plural.to_uppercase() },
            "conditions": [{ "type": "Established", "status": "True" }],
        },
    })
}

fn any_crd(rng: &mut StdRng) -> Stored {
    let group = ["example.com", "apps"][rng.random_range(0..2)];
    let version = ["v1", "v2"][rng.random_range(0..2)];
    let plural = ["a", "b"][rng.random_range(0..2)];

    let mut crd = crd(group, plural, version, any_name(rng));
    match rng.random_range(0..12) {
        0 => crd["status"]["conditions"] = json!([]),
        1 => crd["status"]["acceptedNames"]["shortNames"] = json!(["short"]),
        2 => crd["spec"]["scope"] = "Namespaced".into(),
        3 => crd["spec"]["versions"][0]["subresources"] = json!({ "status": {} }),
        4 => crd["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": { "name": any_name(rng) } }),
        _ => {}
    }

    // Mostly the name that validation requires, so that a CRD is often replaced by a similar one.
    let name = if rng.random_bool(0.9) { format!("{plural}.{group}") } else { "a.example.com".to_owned() };
    Stored::new(CRDS, "", &name, crd)
}

#[test]
fn kinds_and_documents_agree_with_a_rebuild() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();

    assert_agrees_with_rebuild(Catalog::derived, any_crd, |derived, view| {
        let catalog = derived.at(view);

        let describe = |kind: &Arc<dyn Strategy>| {
            let stored = json!({ "apiVersion": kind.info().api_version() }).to_string();
            let served = [0, view.revision()].map(|revision| kind.convert_stored(stored.as_bytes(), revision));
            (*kind.info(), served, kind.conversion_webhook().cloned())
        };
        let kinds: Vec<_> =
            catalog.kinds.all().filter(|kind| kind.defined_versions().is_some()).map(describe).collect();

        let versions = catalog.documents.groups.values().flat_map(|group| group.versions.values());
        let documents: Vec<_> =
            versions.map(|version| (version.resource_list.clone(), version.aggregated.clone())).collect();

        let openapi = runtime.block_on(async {
            let documents = &catalog.documents;
            (documents.openapi_v3_index().await.unwrap(), documents.openapi_v3("apis/example.com/v1").await.unwrap())
        });

        (kinds, documents, openapi)
    });
}

#[test]
fn change_keeps_the_documents_that_it_does_not_affect() {
    let derived = Catalog::derived();
    let mut state = State::default();
    let mut put = |name: &str, crd: Value| derived.at(&apply(&mut state, Stored::new(CRDS, "", name, crd).put()));

    put("as.one.com", crd("one.com", "as", "v1", "x"));
    let before = put("bs.two.com", crd("two.com", "bs", "v1", "x"));

    let mut labelled = crd("two.com", "bs", "v1", "x");
    labelled["metadata"] = json!({ "labels": { "changed": "yes" } });
    assert!(Arc::ptr_eq(&before.documents, &put("bs.two.com", labelled).documents));

    let after = put("bs.two.com", crd("two.com", "bs", "v1", "y"));
    let is_kept = |group: &str| std::ptr::eq(&before.documents.groups[group], &after.documents.groups[group]);
    assert_eq!((is_kept("one.com"), is_kept("two.com")), (true, false));
}
