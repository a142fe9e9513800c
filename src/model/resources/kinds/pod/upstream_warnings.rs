//! Warnings for pod fields that are valid but deprecated or probably mistaken, in upstream's wording.
//!
//! Mirrors Kubernetes' `pkg/api/pod/warnings.go`.

use super::app_armor::profile_field;
use super::overlaps::overlap_warnings;
use super::ports::port_warnings;
use crate::kinds::labels::deprecation_warning;
use crate::kinds::{claim, ip_warnings};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{format, meta};
use serde_json::Value;
use std::collections::HashSet;

/// Annotations that were replaced by fields.
const DEPRECATED_ANNOTATIONS: &[(&str, &str)] = &[
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];
const SECCOMP_WARNING: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
pub(super) const APP_ARMOR_WARNING: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";

const DEPRECATED_VOLUMES: &[(&str, &str)] = &[
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Returns the warnings for the annotations of a pod or template whose metadata is at `path`.
pub fn annotations(pod: &Value, path: &str) -> Vec<String> {
    let has = |key: &str| meta::annotation(pod, key).is_some();
    let warning = |key: &str, detail: &str| format!("{path}.annotations[{key}]: {detail}");
    let mut warnings: Vec<String> =
        DEPRECATED_ANNOTATIONS.iter().filter(|(key, _)| has(key)).map(|(key, detail)| warning(key, detail)).collect();

    let key = "seccomp.security.alpha.kubernetes.io/pod";
    if has(key) && !pod.has("spec.securityContext.seccompProfile") {
        warnings.push(warning(key, SECCOMP_WARNING));
    }

    let lists = ["spec.initContainers", "spec.containers"].into_iter().flat_map(|list| pod.list(list));
    for container in lists {
        let name = container.text("name");
        let key = format!("container.seccomp.security.alpha.kubernetes.io/{name}");
        if has(&key) && !container.has("securityContext.seccompProfile") {
            warnings.push(warning(&key, SECCOMP_WARNING));
        }

        let key = format!("container.apparmor.security.beta.kubernetes.io/{name}");
        let is_inherited = |annotation| {
            profile_field(annotation).is_some_and(|profile| profile == *pod.at("spec.securityContext.appArmorProfile"))
        };
        if meta::annotation(pod, &key).is_some_and(|annotation| !is_inherited(annotation))
            && !container.has("securityContext.appArmorProfile")
        {
            warnings.push(warning(&key, APP_ARMOR_WARNING));
        }
    }

    warnings
}

/// Returns upstream's warnings for the pod spec at `path`.
pub fn upstream_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut warnings = scheduling_warnings(spec, path);

    for (at, volume) in spec.list("volumes").iter().enumerate() {
        let deprecated = DEPRECATED_VOLUMES.iter().filter(|(source, _)| volume.has(source));
        warnings.extend(deprecated.map(|(source, detail)| format!("{path}.volumes[{at}].{source}: {detail}")));

        let field = "ephemeral.volumeClaimTemplate.spec";
        if volume.has(field) {
            warnings.extend(claim::spec_warnings(volume.at(field), &format!("{path}.volumes[{at}].{field}")));
        }
    }
    warnings.extend(overlap_warnings(spec.list("volumes")));

    let mut secrets = HashSet::new();
    for (at, secret) in spec.list("imagePullSecrets").iter().enumerate() {
        if !secrets.insert(secret.text("name")) {
            warnings.push(format!("{path}.imagePullSecrets[{at}].name: duplicate name {:?}", secret.text("name")));
        }
    }
    for (at, secret) in spec.list("imagePullSecrets").iter().enumerate() {
        if secret.text("name").is_empty() {
            warnings.push(format!("{path}.imagePullSecrets[{at}].name: invalid empty name \"\""));
        }
    }

    let mut addresses = HashSet::new();
    for (at, alias) in spec.list("hostAliases").iter().enumerate() {
        if !addresses.insert(alias.text("ip")) {
            warnings.push(format!("{path}.hostAliases[{at}].ip: duplicate ip {:?}", alias.text("ip")));
        }
    }

    for list in ["initContainers", "containers"] {
        for (at, container) in spec.list(list).iter().enumerate() {
            let path = format!("{path}.{list}[{at}]");
            for field in ["resources.limits", "resources.requests"] {
                warnings.extend(fractional_bytes(container, field, &path));
            }
            warn_shadowed_env(container, &path, &mut warnings);
        }
    }

    warnings.extend(fractional_bytes(spec, "overhead", path));
    warnings.extend(port_warnings(spec, path));
    if spec.int("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let warning = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.push(format!("{path}.terminationGracePeriodSeconds: {warning}"));
    }

    for (at, server) in spec.list("dnsConfig.nameservers").iter().enumerate() {
        warnings
            .extend(ip_warnings::for_ip(server.as_str().unwrap_or(""), &format!("{path}.dnsConfig.nameservers[{at}]")));
    }
    for (at, alias) in spec.list("hostAliases").iter().enumerate() {
        warnings.extend(ip_warnings::for_ip(alias.text("ip"), &format!("{path}.hostAliases[{at}].ip")));
    }

    warnings
}

/// Warns about deprecated node labels and about selectors that match no pod.
fn scheduling_warnings(spec: &Value, path: &str) -> Vec<String> {
    let keys = spec.map("nodeSelector").into_iter().flat_map(serde_json::Map::keys);
    let old =
        keys.filter_map(|key| deprecation_warning(key).map(|detail| format!("{path}.nodeSelector[{key}]: {detail}")));
    let mut warnings: Vec<String> = old.collect();

    let mut term = |term: &Value, at: String| {
        for (index, expression) in term.list("matchExpressions").iter().enumerate() {
            let key = expression.text("key");
            warnings.extend(
                deprecation_warning(key).map(|detail| format!("{at}.matchExpressions[{index}].key: {key} is {detail}")),
            );
        }
    };

    let required = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
    for (at, selector_term) in spec.list(required).iter().enumerate() {
        term(selector_term, format!("{path}.{required}[{at}]"));
    }
    let preferred = "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution";
    for (at, weighted_term) in spec.list(preferred).iter().enumerate() {
        term(weighted_term.at("preference"), format!("{path}.{preferred}[{at}].preference"));
    }
    for (at, weighted_term) in spec.list(preferred).iter().enumerate() {
        warnings.extend(invalid_label_values(
            weighted_term.at("preference"),
            &format!("{path}.{preferred}[{at}].preference"),
        ));
    }

    let null_selector = "a null labelSelector results in matching no pod";
    for (at, spread) in spec.list("topologySpreadConstraints").iter().enumerate() {
        let at = format!("{path}.topologySpreadConstraints[{at}]");
        let key = spread.text("topologyKey");
        warnings.extend(deprecation_warning(key).map(|detail| format!("{at}.topologyKey: {key} is {detail}")));
        if !spread.has("labelSelector") {
            warnings.push(format!("{at}.labelSelector: {null_selector}"));
        }
    }

    for kind in ["podAffinity", "podAntiAffinity"] {
        for (field, inner) in [
            ("requiredDuringSchedulingIgnoredDuringExecution", "labelSelector"),
            ("preferredDuringSchedulingIgnoredDuringExecution", "podAffinityTerm.labelSelector"),
        ] {
            let field = format!("affinity.{kind}.{field}");
            let terms = spec.list(&field).iter().enumerate().filter(|(_, term)| !term.has(inner));
            warnings.extend(terms.map(|(at, _)| format!("{path}.{field}[{at}].{inner}: {null_selector}")));
        }
    }

    warnings
}

fn invalid_label_values(term: &Value, path: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (expression_index, expression) in term.list("matchExpressions").iter().enumerate() {
        for (index, value) in expression.list("values").iter().filter_map(Value::as_str).enumerate() {
            let at = format!("{path}.matchExpressions[{expression_index}].values[{index}]");
            let errors = format::label_value(value).into_iter();
            warnings.extend(errors.map(|error| format!("{at}: {value} is invalid, {error}")));
        }
    }
    warnings
}

/// Warns about fractional byte values in the resource list `field`: `memory: 512m` is half a byte.
fn fractional_bytes(owner: &Value, field: &str, path: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for resource in ["memory", "ephemeral-storage"] {
        let text = owner.at(field).text(resource);
        if text.parse::<Quantity>().is_ok_and(|amount| amount.milli_value() % 1000 != 0) {
            let warning = format!("fractional byte value {text:?} is invalid, must be an integer");
            warnings.push(format!("{path}.{field}[{resource}]: {warning}"));
        }
    }
    warnings
}

/// Warns about a duplicate variable, unless its value extends the previous one.
fn warn_shadowed_env(container: &Value, path: &str, warnings: &mut Vec<String>) {
    let mut names = HashSet::new();
    for (at, variable) in container.list("env").iter().enumerate() {
        let name = variable.text("name");
        let value = variable.text("value");
        let reference = format!("$({name})");
        let extends_previous = value.contains(&reference) && value != reference && !variable.has("valueFrom");

        if !names.insert(name) && !extends_previous {
            warnings.push(format!(
                "{path}.env[{at}]: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_about_likely_mistakes() {
        let spec = json!({
            "imagePullSecrets": [{}],
            "hostAliases": [{ "ip": "10.0.0.1" }, { "ip": "10.0.0.2" }, { "ip": "10.0.0.1" }],
            "containers": [{
                "name": "c",
                "resources": { "limits": { "cpu": "500m", "memory": "512m" }, "requests": { "memory": "1Gi" } },
                "env": [
                    { "name": "A", "value": "1" }, { "name": "A", "value": "$(A)2" },
                    { "name": "A", "value": "3" }, { "name": "A", "value": "$(A)" },
                ],
            }],
        });
        assert_eq!(
            upstream_warnings(&spec, "spec"),
            [
                r#"spec.imagePullSecrets[0].name: invalid empty name """#,
                r#"spec.hostAliases[2].ip: duplicate ip "10.0.0.1""#,
                r#"spec.containers[0].resources.limits[memory]: fractional byte value "512m" is invalid, must be an integer"#,
                r#"spec.containers[0].env[2]: hides previous definition of "A", which may be dropped when using apply"#,
                r#"spec.containers[0].env[3]: hides previous definition of "A", which may be dropped when using apply"#,
            ]
        );
    }

    #[test]
    fn warns_about_deprecated_fields() {
        let pod = json!({
            "metadata": { "annotations": {
                "scheduler.alpha.kubernetes.io/critical-pod": "", "container.apparmor.security.beta.kubernetes.io/c": "x",
            } },
            "spec": {
                "nodeSelector": { "beta.kubernetes.io/os": "linux" },
                "topologySpreadConstraints": [{ "topologyKey": "failure-domain.beta.kubernetes.io/zone" }],
                "affinity": { "podAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [{ "topologyKey": "a" }] } },
                "terminationGracePeriodSeconds": -5,
                "imagePullSecrets": [{ "name": "a" }, { "name": "a" }],
                "volumes": [{ "name": "v", "gitRepo": {} }],
                "containers": [{ "name": "c" }],
            },
        });

        assert_eq!(
            upstream_warnings(&pod["spec"], "spec"),
            [
                r#"spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead"#,
                r#"spec.topologySpreadConstraints[0].topologyKey: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use "topology.kubernetes.io/zone" instead"#,
                "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
                "spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector: a null labelSelector results in matching no pod",
                "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
                r#"spec.imagePullSecrets[1].name: duplicate name "a""#,
                "spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
            ]
        );

        assert_eq!(
            annotations(&pod, "metadata"),
            [
                r#"metadata.annotations[scheduler.alpha.kubernetes.io/critical-pod]: non-functional in v1.16+; use the "priorityClassName" field instead"#,
                r#"metadata.annotations[container.apparmor.security.beta.kubernetes.io/c]: deprecated since v1.30; use the "appArmorProfile" field instead"#,
            ]
        );
    }
}
