//! Validation shortcuts for pods: the cache key that pods of one template share, and the updates that need no validation of
//! the spec.

use super::status;
use crate::kind::{CacheKey, Subresource};
use k8s_openapi::api::core::v1::Pod as TypedPod;
use raftsman_apimachinery::value::At;
use raftsman_decode::FromValue as _;
use serde_json::Value;

/// Annotation prefixes that end in these domains belong to Kubernetes or raftsman.
const RESERVED_DOMAINS: [&str; 3] = ["kubernetes.io", "k8s.io", "raftsman.io"];

/// The annotations that pod validation may read. Selected by domain, not by name, so that the shortcuts cannot skip a
/// newly added check.
fn reserved_annotations(annotations: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let is_reserved = |name: &str| {
        name.split_once('/').is_some_and(|(prefix, _)| RESERVED_DOMAINS.iter().any(|domain| prefix.ends_with(domain)))
    };
    let all = annotations.as_object().into_iter().flatten();
    all.map(|(name, value)| (name.as_str(), value)).filter(move |(name, _)| is_reserved(name))
}

/// Returns every field that [`super::Pod`]'s validation and decoding depend on. Names and timestamps differ per pod and
/// only need the right type, so they are left out, as are labels and unreserved annotations.
pub(super) fn key(pod: &Value) -> Option<CacheKey<'_>> {
    // Some rules apply only to new pods, and the validity of an ephemeral volume depends on the pod's name.
    let is_new = !pod.has("metadata.resourceVersion") && pod.int("metadata.generation").unwrap_or(1) == 1;
    if !is_new || pod.list("spec.volumes").iter().any(|volume| volume.has("ephemeral")) {
        return None;
    }

    let is_string_map = |map: &Value| map.as_object().is_some_and(|map| map.values().all(Value::is_string));
    let mut key = Vec::with_capacity(8);
    for (name, value) in pod.as_object()? {
        if name != "metadata" {
            key.push((name.as_str(), value));
            continue;
        }

        for (name, value) in value.as_object()? {
            match name.as_str() {
                // Neither validated nor decoded.
                "managedFields" => {}
                "name" | "generateName" | "namespace" | "uid" if value.is_string() => {}
                "creationTimestamp" if value.as_str().is_some_and(|time| time.parse::<jiff::Timestamp>().is_ok()) => {}
                "generation" if value.is_i64() => {}
                "labels" if is_string_map(value) => {}
                "annotations" if is_string_map(value) => key.extend(reserved_annotations(value)),
                other => key.push((other, value)),
            }
        }
    }

    Some(key)
}

/// Whether an update changes nothing that validation reads, or only reports a valid status.
pub(super) fn is_trivial_update(pod: &Value, old: &Value, subresource: Option<Subresource>) -> bool {
    let annotations = |pod| reserved_annotations(At::at(pod, "metadata.annotations"));
    let has_valid_status =
        |typed: TypedPod| typed.status.iter().all(|typed_status| status::is_trivial_update(typed_status, pod, old));
    matches!(subresource, None | Some(Subresource::Status))
        && ["spec", "metadata.generation", "status.qosClass"].iter().all(|path| pod.at(path) == old.at(path))
        && annotations(pod).eq(annotations(old))
        && TypedPod::from_value_without_spec(pod).is_ok_and(|pod| subresource.is_none() || has_valid_status(pod))
}

#[cfg(test)]
mod tests {
    use super::super::Pod;
    use super::super::annotations::DELETION_COST as DELETION_COST_ANNOTATION;
    use super::*;
    use crate::kind::Kind as _;
    use crate::registry;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;
    use raftsman_api::fencing;
    use raftsman_apimachinery::status::Cause;
    use raftsman_decode::typed;
    use serde_json::json;

    fn pod(name: &str, image: &str, cost: &str) -> Value {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": name, "namespace": "default", "labels": { "of": name } },
            "spec": { "containers": [{ "name": "c", "image": image }] },
        });
        pod["metadata"]["annotations"][DELETION_COST_ANNOTATION] = cost.into();
        pod
    }

    #[test]
    fn cache_does_not_hide_per_pod_errors() {
        let kind = registry::by_resource("", "v1", "pods").unwrap();
        let invalid_fields = |pod: &Value| {
            let mut pod = pod.clone();
            kind.default(&mut pod);
            kind.validate(&pod).iter().map(|cause| cause.field.clone()).collect::<Vec<_>>()
        };

        for number in 0..4 {
            assert_eq!(invalid_fields(&pod(&format!("p{number}"), "i", "1")), [""; 0]);
            assert_eq!(invalid_fields(&pod("x", " i", "1")), ["spec.containers[0].image"]);
            let cost = format!("metadata.annotations[{DELETION_COST_ANNOTATION}]");
            assert_eq!(invalid_fields(&pod("x", "i", "much")), [cost]);

            let mut malformed = pod("x", "i", "1");
            malformed["metadata"]["labels"]["of"] = 7.into();
            assert_eq!(invalid_fields(&malformed).len(), 1);

            let mut malformed = pod("x", "i", "1");
            malformed["metadata"]["annotations"]["other"] = 7.into();
            assert_eq!(invalid_fields(&malformed), ["metadata.annotations.other"]);
        }
    }

    #[test]
    fn cache_does_not_hide_an_annotation_for_a_renamed_container() {
        let kind = registry::by_resource("", "v1", "pods").unwrap();
        let causes = |container: &str| {
            let mut pod = pod("p", "i", "1");
            pod["metadata"]["annotations"][TOKEN_APP_ARMOR] = "unconfined".into();
            pod["spec"]["containers"][0]["name"] = container.into();
            kind.default(&mut pod);
            kind.validate(&pod).len()
        };
        let annotated = "kube-api-access-aaaaa";
        let renamed = "kube-api-access-bbbbb";

        assert_eq!([annotated, annotated, annotated, renamed].map(causes), [0, 0, 0, 1]);
    }

    #[test]
    fn label_and_unreserved_annotation_changes_skip_validation() {
        let mut relabelled = pod("a", "i", "1");
        relabelled["metadata"]["labels"]["of"] = "b".into();
        relabelled["metadata"]["annotations"]["example.com/build"] = "7".into();
        assert!(is_trivial_update(&relabelled, &pod("a", "i", "1"), None));
        assert_eq!(key(&relabelled), key(&pod("b", "i", "1")));
    }

    #[test]
    fn unchanged_spec_is_not_decoded_but_the_status_is() {
        for (group, plural) in [("", "pods"), ("apps", "replicasets"), ("apps", "deployments")] {
            let kind = registry::by_resource(group, "v1", plural).unwrap();
            let is_valid = |spec: u8, conditions: Value| {
                // Decoding this spec fails.
                let old = json!({ "metadata": { "name": "a" }, "spec": 1 });
                let new = json!({ "metadata": { "name": "a" }, "spec": spec, "status": { "conditions": conditions } });
                kind.validate_update(&new, &old, Some(Subresource::Status)).is_empty()
            };
            assert!(is_valid(1, json!([])), "{plural}");
            assert!(!is_valid(2, json!([])) && !is_valid(1, json!(7)), "{plural}");
        }
    }

    #[test]
    fn annotations_that_nodes_act_on_cannot_be_added_later() {
        let kind = registry::by_resource("", "v1", "pods").unwrap();
        let old = pod("a", "i", "1");
        for (name, value) in [(APP_ARMOR, "unconfined"), (MIRROR, "x"), (fencing::ANNOTATION, fencing::KUBERNETES)] {
            for subresource in [None, Some(Subresource::Status)] {
                let mut old = old.clone();
                kind.default(&mut old);
                let mut new = old.clone();
                new["metadata"]["annotations"][name] = value.into();

                let causes = kind.validate_update(&new, &old, subresource);
                assert_eq!(causes.len(), 1, "{name} {subresource:?}");
                assert_eq!(causes[0].field, format!("metadata.annotations[{name}]"));
            }
        }
    }

    const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/c";
    const TOKEN_APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/kube-api-access-aaaaa";
    const MIRROR: &str = "kubernetes.io/config.mirror";
    const NAMES: &[&str] = &["c", "kube-api-access-aaaaa", "kube-api-access-bbbbb"];

    /// Generates pods from few enough choices to produce cache hits.
    fn any_pod() -> impl Strategy<Value = Value> {
        let annotation =
            select(&["other", APP_ARMOR, TOKEN_APP_ARMOR, MIRROR, DELETION_COST_ANNOTATION, fencing::ANNOTATION][..]);
        let value = select(&["1", "unconfined", fencing::FREEZE][..]);

        (select(NAMES), select(NAMES), select(NAMES), annotation, value).prop_map(
            |(container, volume, mount, name, value)| {
                let mut pod = pod("p", "i", "1");
                pod["metadata"]["annotations"][name] = value.into();
                pod["spec"]["volumes"] = json!([{ "name": volume }]);
                pod["spec"]["containers"][0]["name"] = container.into();
                pod["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": mount, "mountPath": "/m" }]);
                Pod::default(&mut pod);
                pod
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn shortcuts_agree_with_full_validation(old in any_pod(), other in any_pod(), same_spec: bool, same_metadata: bool) {
            let kind = registry::by_resource("", "v1", "pods").unwrap();
            let mut new = other;
            for (part, _) in [("spec", same_spec), ("metadata", same_metadata)].into_iter().filter(|(_, same)| *same) {
                new[part] = old[part].clone();
            }

            let typed_new = typed(&new).unwrap();
            let typed_old = typed(&old).unwrap();

            // The third result comes from the cache.
            for _ in 0..3 {
                prop_assert_eq!(kind.validate(&old), Pod::validate(&typed_old));
                prop_assert_eq!(kind.warnings(&old).len(), super::super::spec_warnings(&old["spec"], "spec").len()
                    + super::super::annotation_warnings(&old, "metadata").len());
            }

            prop_assert_eq!(kind.validate(&new), Pod::validate(&typed_new));
            let tolerated = Pod::validate(&typed_old);
            let untolerated = |mut causes: Vec<Cause>| {
                causes.retain(|cause| !tolerated.contains(cause));
                causes
            };

            for ip in ["10.0.0.1", "invalid"] {
                new["status"] = json!({ "podIP": ip });
                let typed_new = typed(&new).unwrap();
                for subresource in [None, Some(Subresource::Status)] {
                    let causes = kind.validate_change(&new, &old, subresource);
                    prop_assert_eq!(untolerated(causes.object), untolerated(Pod::validate(&typed_new)));
                    prop_assert_eq!(causes.update, Pod::validate_update(&typed_new, &typed_old, subresource));
                }
            }
        }
    }
}
