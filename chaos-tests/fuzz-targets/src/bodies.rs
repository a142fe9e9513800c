//! Fuzz targets for request bodies. Each returns whether its input became an object that the API accepts.

use crate::limits::{Limit, PARSE, PARSE_YAML, PATCH, WRITE};
use crate::object::{NOW, create, kind_of};
use raftsman_apimachinery::bounds::expansion_limit;
use raftsman_apimachinery::strict;
use raftsman_apimachinery::value::{MAX_DEPTH, depth_within};
use raftsman_resources::managed_fields::{self, ApplyOptions};
use raftsman_resources::registry;
use serde_json::Value;
use std::sync::LazyLock;

/// Fuzzes JSON decoding.
pub fn json(data: &[u8]) -> bool {
    let parsed = Limit::new(PARSE, data.len()).check("parsing", || strict::parse_json(data));
    parsed.is_ok_and(|(object, _)| create(object).is_some())
}

/// Fuzzes multi-document YAML decoding.
pub fn yaml(data: &[u8]) -> bool {
    let expansion = if data.contains(&b'&') { expansion_limit(data.len()) } else { 0 };
    let limit = Limit::new(PARSE_YAML, data.len()).plus(PARSE, expansion);
    let documents = limit.check("parsing", || strict::parse_yaml_documents(data));
    let objects: Vec<Value> = documents.into_iter().filter_map(|document| Some(document.parsed.ok()?.0)).collect();
    assert!(objects.iter().all(|object| depth_within(object, MAX_DEPTH).is_some()));
    objects.into_iter().filter_map(create).count() > 0
}

/// Fuzzes Kubernetes protobuf decoding.
pub fn protobuf(data: &[u8]) -> bool {
    let parsed = Limit::new(PARSE, data.len()).check("parsing", || raftsman_resources::protobuf::decode(data));
    parsed.is_ok_and(|object| create(object).is_some())
}

/// Fuzzes CBOR decoding, and checks that a decoded object round-trips.
pub fn cbor(data: &[u8]) -> bool {
    let Ok(object) = Limit::new(PARSE, data.len()).check("parsing", || raftsman_resources::cbor::decode(data)) else {
        return false;
    };
    let json = object.to_string();
    let (expected, _) = strict::parse_json(json.as_bytes()).unwrap();
    assert_eq!(raftsman_resources::cbor::decode(&raftsman_resources::cbor::body(json.as_bytes())).ok(), Some(expected));
    create(object).is_some()
}

static PATCH_BASE: LazyLock<Value> = LazyLock::new(|| {
    let stored = create(serde_json::from_str(include_str!("../../fuzz/seeds/json/deployment")).unwrap()).unwrap();
    kind_of(&stored).unwrap().decode(stored).unwrap().object
});

/// Applies the input to a Deployment as each of the four patch types.
pub fn patch(data: &[u8]) -> bool {
    use raftsman_apimachinery::patch::{json, merge, strategic};
    let Ok((patch, _)) = Limit::new(PARSE, data.len()).check("parsing", || strict::parse_json(data)) else {
        return false;
    };

    let old = &*PATCH_BASE;
    let kind = kind_of(&PATCH_BASE).unwrap();
    let applier = ApplyOptions { manager: "applier", subresource: "", force: true, now: NOW };
    let size = data.len() + old.to_string().len();
    let limit = Limit::new(PATCH, size);

    let results = [
        limit.plus(PARSE, expansion_limit(size)).check("JSON patch", || json(old, &patch).ok()),
        limit.check("merge patch", || merge(old, &patch).ok()),
        // Items with a duplicate merge key are merged repeatedly, up to a fixed limit.
        limit.plus(PARSE, 256 * 1024).check("strategic merge patch", || {
            strategic(registry::definitions(), registry::shape(kind.info()), old, &patch).ok()
        }),
        limit.check("apply", || {
            let is_valid = patch.is_object() && managed_fields::validate_config(kind, &patch).is_empty();
            is_valid.then(|| managed_fields::apply(kind, Some(old), &patch, &applier).ok()).flatten()
        }),
    ];

    let update = |new: &Value| {
        let mut new = kind.decode(new.clone()).ok()?.object;
        kind.default(&mut new);
        managed_fields::update(kind, &mut new, Some(old), "patcher", "", NOW);
        kind.prepare_update(&mut new, old, None);
        let causes = kind.validate_change(&new, old, None);
        (causes.object.is_empty() && causes.update.is_empty()).then_some(())
    };

    let checked = |new: Value| Limit::new(WRITE, size + new.to_string().len()).check("updating", || update(&new));
    results.into_iter().flatten().filter_map(checked).count() > 0
}
