//! Limits on the depth and cost of merge patches.

use raftsman_apimachinery::patch::{merge, strategic};
use serde_json::json;

#[test]
fn merge_patches_limit_nesting() {
    let deep = (0..200).fold(json!({}), |inner, _| json!({ "a": inner }));
    assert_eq!(merge(&json!({}), &deep).unwrap_err().code, 422);
    let definitions = crate::registry::definitions();
    let any = raftsman_apimachinery::schema::Shape::Any;
    assert_eq!(strategic(definitions, &any, &json!({}), &deep).unwrap_err().code, 422);
}

/// A linear search for each item would take hours here.
#[test]
fn strategic_patches_merge_long_lists() {
    let names: Vec<String> = (0..40_000).map(|number| format!("a/{number}")).collect();
    let owners: Vec<_> = names.iter().map(|name| json!({ "uid": name })).collect();
    let object = json!({ "metadata": { "finalizers": names, "ownerReferences": owners } });
    let shape = crate::registry::shape(crate::registry::by_resource("", "v1", "pods").unwrap().info());
    assert!(strategic(crate::registry::definitions(), shape, &object, &object).unwrap() == object);
}
