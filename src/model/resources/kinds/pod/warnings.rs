//! Pod spec warnings: upstream's, and those for valid fields that raftsman does not implement.

use super::upstream_warnings::upstream_warnings;
use crate::kinds::unimplemented::{
    UnimplementedField, is_other_than, is_set, unimplemented_warning, warn_unimplemented,
};
use raftsman_apimachinery::value::At;
use serde_json::Value;

const POD_FIELDS: &[UnimplementedField] = &[
    ("os.name", |value| is_other_than(value, "linux"), "all nodes run Linux"),
    ("schedulingGroup", is_set, "pods are scheduled individually"),
    ("securityContext.seLinuxOptions", is_set, NO_SELINUX),
];

const CONTAINER_FIELDS: &[UnimplementedField] = &[
    ("lifecycle.stopSignal", is_set, "the image's stop signal is used"),
    ("securityContext.seLinuxOptions", is_set, NO_SELINUX),
];

/// The volume sources that nodes support, and `name`.
const SUPPORTED_VOLUME_FIELDS: &[&str] = &[
    "name",
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "gitRepo",
    "hostPath",
    "image",
    "nfs",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

const NO_SELINUX: &str = "containers get no SELinux label";

/// Warns about unsupported volume sources. The pod will wait for them, which its Events also report.
fn warn_unsupported_sources(volume: &Value, path: &str, warnings: &mut Vec<String>) {
    let fields = volume.as_object().into_iter().flat_map(|volume| volume.keys());
    for source in fields.filter(|source| !SUPPORTED_VOLUME_FIELDS.contains(&source.as_str())) {
        warnings.push(unimplemented_warning(
            &format!("{path}.{source}"),
            "no node supports this volume type, so the pod will not start",
        ));
    }
}

/// Returns all warnings for the pod spec at `path`.
pub fn spec_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut warnings = upstream_warnings(spec, path);
    warn_unimplemented(spec, path, POD_FIELDS, &mut warnings);
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        warn_unsupported_sources(volume, &format!("{path}.volumes[{at}]"), &mut warnings);
    }
    for list in ["initContainers", "containers"] {
        for (at, container) in spec.list(list).iter().enumerate() {
            warn_unimplemented(container, &format!("{path}.{list}[{at}]"), CONTAINER_FIELDS, &mut warnings);
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_only_about_unimplemented_fields() {
        let supported = json!({
            "imagePullSecrets": [{"name": "s"}], "hostUsers": false, "runtimeClassName": "r", "os": {"name": "linux"},
            "resources": {"limits": {"cpu": "1"}}, "hostnameOverride": "h", "restartPolicy": "Never",
            "securityContext": {"supplementalGroupsPolicy": "Strict", "appArmorProfile": {"type": "RuntimeDefault"}},
            "automountServiceAccountToken": true,
            "affinity": {
                "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1}]},
                "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a", "labelSelector": {}}]},
            },
            "topologySpreadConstraints": [{"whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}],
            "initContainers": [{"name": "s", "restartPolicy": "Always"}],
            "containers": [{"name": "c", "restartPolicy": "Never", "volumeMounts": [{"name": "v", "mountPropagation": "Bidirectional"}]}],
            "volumes": [{"name": "v", "emptyDir": {}}, {"name": "w", "projected": {"sources": [{"secret": {}}]}}],
        });
        assert_eq!(spec_warnings(&supported, "spec"), [""; 0]);

        let unsupported = json!({
            "setHostnameAsFQDN": true, "os": {"name": "windows"},
            "containers": [
                {"name": "a", "restartPolicy": "Never", "restartPolicyRules": [{"action": "Restart"}]},
                {"name": "c", "securityContext": {"procMount": "Unmasked"}, "lifecycle": {"stopSignal": "SIGINT"}},
            ],
            "volumes": [{"name": "n", "iscsi": {}}, {"name": "t", "projected": {"sources": [{"podCertificate": {}}]}}],
        });

        let warnings = spec_warnings(&unsupported, "spec.template.spec");
        let unimplemented: Vec<(&str, &str)> =
            warnings.iter().filter_map(|text| text.split_once(": accepted but not implemented: ")).collect();
        let stays_pending = "no node supports this volume type, so the pod will not start";
        assert_eq!(
            unimplemented,
            [
                ("spec.template.spec.os.name", "all nodes run Linux"),
                ("spec.template.spec.volumes[0].iscsi", stays_pending),
                ("spec.template.spec.containers[1].lifecycle.stopSignal", "the image's stop signal is used"),
            ]
        );
    }
}
