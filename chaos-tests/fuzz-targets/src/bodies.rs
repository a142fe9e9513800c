//! Bodies of requests. Each target says whether its input became an object that the API accepts.

use crate::object::{NOW, create, kind_of};
use raftsman_api::managed_fields::{self, Applier};
use raftsman_api::{registry, strict};
use serde_json::Value;
use std::sync::LazyLock;

/// An object in JSON.
pub fn json(data: &[u8]) -> bool {
    strict::parse_json(data).is_ok_and(|(object, _)| create(object).is_some())
}

/// Documents in YAML.
pub fn yaml(data: &[u8]) -> bool {
    let documents = strict::parse_yaml_documents(data).into_iter().filter_map(|document| document.parsed.ok());
    documents.filter_map(|(object, _)| create(object)).count() > 0
}

/// An object in Kubernetes' protobuf.
pub fn protobuf(data: &[u8]) -> bool {
    crate::protobuf::decode(data).is_ok_and(|object| create(object).is_some())
}

/// An object in CBOR: what is read says the same when it is written again.
pub fn cbor(data: &[u8]) -> bool {
    let Ok(object) = crate::cbor::decode(data) else { return false };
    let json = object.to_string();
    let (expected, _) = strict::parse_json(json.as_bytes()).unwrap();
    assert_eq!(crate::cbor::decode(&crate::cbor::body(json.as_bytes())), Ok(expected));
    create(object).is_some()
}

static PATCHED: LazyLock<Value> =
    LazyLock::new(|| create(serde_json::from_str(include_str!("../../fuzz/seeds/json/deployment")).unwrap()).unwrap());

/// A patch of a Deployment, taken for each of the four kinds of patches.
pub fn patch(data: &[u8]) -> bool {
    use raftsman_api::patch::{json, merge, strategic};
    let Ok((patch, _)) = strict::parse_json(data) else { return false };
    let (old, kind) = (&*PATCHED, kind_of(&PATCHED).unwrap());
    let applier = Applier { manager: "applier", subresource: "", force: true, now: NOW };
    let fits = patch.is_object() && managed_fields::check(kind, &patch).is_empty();
    let results = [
        json(old, &patch).ok(),
        merge(old, &patch).ok(),
        strategic(registry::definitions(), registry::shape(kind.info()), old, &patch).ok(),
        fits.then(|| managed_fields::apply(kind, Some(old), &patch, &applier).ok()).flatten(),
    ];
    let accepted = results.into_iter().flatten().filter_map(|new| {
        let mut new = kind.decode(new).ok()?.object;
        kind.default(&mut new);
        managed_fields::update(kind, &mut new, Some(old), "patcher", "", NOW);
        kind.prepare_update(&mut new, old, None);
        let (of_itself, of_the_change) = kind.validate_change(&new, old, None);
        (of_itself.is_empty() && of_the_change.is_empty()).then_some(())
    });
    accepted.count() > 0
}
