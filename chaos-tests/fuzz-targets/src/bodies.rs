//! Bodies of requests. Each target says whether its input became an object that the API accepts.

use crate::limits::{Limit, PARSE, PARSE_YAML, PATCH, WRITE};
use crate::object::{NOW, create, kind_of};
use raftsman_api::bounds::expansion_limit;
use raftsman_api::managed_fields::{self, Applier};
use raftsman_api::value::{DEEPEST, depth_within};
use raftsman_api::{registry, strict};
use serde_json::Value;
use std::sync::LazyLock;

/// An object in JSON.
pub fn json(data: &[u8]) -> bool {
    let parsed = Limit::of(PARSE, data.len()).check("parsing", || strict::parse_json(data));
    parsed.is_ok_and(|(object, _)| create(object).is_some())
}

/// Documents in YAML.
pub fn yaml(data: &[u8]) -> bool {
    let expansion = if data.contains(&b'&') { expansion_limit(data.len()) } else { 0 };
    let limit = Limit::of(PARSE_YAML, data.len()).plus(PARSE, expansion);
    let documents = limit.check("parsing", || strict::parse_yaml_documents(data));
    let objects: Vec<Value> = documents.into_iter().filter_map(|document| Some(document.parsed.ok()?.0)).collect();
    assert!(objects.iter().all(|object| depth_within(object, DEEPEST).is_some()));
    objects.into_iter().filter_map(create).count() > 0
}

/// An object in Kubernetes' protobuf.
pub fn protobuf(data: &[u8]) -> bool {
    let parsed = Limit::of(PARSE, data.len()).check("parsing", || crate::protobuf::decode(data));
    parsed.is_ok_and(|object| create(object).is_some())
}

/// An object in CBOR: what is read says the same when it is written again.
pub fn cbor(data: &[u8]) -> bool {
    let Ok(object) = Limit::of(PARSE, data.len()).check("parsing", || crate::cbor::decode(data)) else { return false };
    let json = object.to_string();
    let (expected, _) = strict::parse_json(json.as_bytes()).unwrap();
    assert_eq!(crate::cbor::decode(&crate::cbor::body(json.as_bytes())), Ok(expected));
    create(object).is_some()
}

static PATCHED: LazyLock<Value> = LazyLock::new(|| {
    let stored = create(serde_json::from_str(include_str!("../../fuzz/seeds/json/deployment")).unwrap()).unwrap();
    kind_of(&stored).unwrap().decode(stored).unwrap().object
});

/// A patch of a Deployment, taken for each of the four kinds of patches.
pub fn patch(data: &[u8]) -> bool {
    use raftsman_api::patch::{json, merge, strategic};
    let Ok((patch, _)) = Limit::of(PARSE, data.len()).check("parsing", || strict::parse_json(data)) else {
        return false;
    };
    let (old, kind) = (&*PATCHED, kind_of(&PATCHED).unwrap());
    let applier = Applier { manager: "applier", subresource: "", force: true, now: NOW };
    let size = data.len() + old.to_string().len();
    let limit = Limit::of(PATCH, size);
    let results = [
        limit.plus(PARSE, expansion_limit(size)).check("JSON patch", || json(old, &patch).ok()),
        limit.check("merge patch", || merge(old, &patch).ok()),
        // Items whose merge key repeats are merged again, up to a fixed amount.
        limit.plus(PARSE, 256 * 1024).check("strategic merge patch", || {
            strategic(registry::definitions(), registry::shape(kind.info()), old, &patch).ok()
        }),
        limit.check("apply", || {
            let fits = patch.is_object() && managed_fields::check(kind, &patch).is_empty();
            fits.then(|| managed_fields::apply(kind, Some(old), &patch, &applier).ok()).flatten()
        }),
    ];
    let update = |new: &Value| {
        let mut new = kind.decode(new.clone()).ok()?.object;
        kind.default(&mut new);
        managed_fields::update(kind, &mut new, Some(old), "patcher", "", NOW);
        kind.prepare_update(&mut new, old, None);
        let (of_itself, of_the_change) = kind.validate_change(&new, old, None);
        (of_itself.is_empty() && of_the_change.is_empty()).then_some(())
    };
    let checked = |new: Value| Limit::of(WRITE, size + new.to_string().len()).check("updating", || update(&new));
    results.into_iter().flatten().filter_map(checked).count() > 0
}
