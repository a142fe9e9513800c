//! Fields of a pod that are valid and that nothing here carries out: whoever writes one is told so.

use super::slips::slips;
use crate::kinds::unserved::{Rule, is_given, is_other_than, judge, unserved};
use crate::value::At;
use serde_json::Value;

const POD: &[Rule] = &[
    ("os.name", |value| is_other_than(value, "linux"), "all nodes run Linux"),
    ("schedulingGroup", is_given, "each pod is placed by itself"),
    ("securityContext.seLinuxOptions", is_given, NO_LSM),
];

const CONTAINER: &[Rule] = &[
    ("lifecycle.stopSignal", is_given, "the signal is that of the image"),
    ("securityContext.seLinuxOptions", is_given, NO_LSM),
];

/// What nodes make volumes of.
const VOLUMES: &[&str] = &[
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

const NO_LSM: &str = "containers get no label of SELinux";

/// The pod will wait for these, and its Events say so too.
fn sources(holder: &Value, path: &str, out: &mut Vec<String>) {
    let given = holder.as_object().into_iter().flat_map(|holder| holder.keys());
    for source in given.filter(|source| !VOLUMES.contains(&source.as_str())) {
        out.push(unserved(&format!("{path}.{source}"), "the pod waits for a volume that no node can make"));
    }
}

/// The warnings for the spec of a pod or of a template that stands at `path`.
pub fn spec_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut out = slips(spec, path);
    judge(spec, path, POD, &mut out);
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        sources(volume, &format!("{path}.volumes[{at}]"), &mut out);
    }
    for list in ["initContainers", "containers"] {
        for (at, container) in spec.list(list).iter().enumerate() {
            judge(container, &format!("{path}.{list}[{at}]"), CONTAINER, &mut out);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_is_asked_for_in_vain_is_warned_of() {
        let quiet = json!({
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
        assert_eq!(spec_warnings(&quiet, "spec"), [""; 0]);
        let loud = json!({
            "setHostnameAsFQDN": true, "os": {"name": "windows"},
            "containers": [
                {"name": "a", "restartPolicy": "Never", "restartPolicyRules": [{"action": "Restart"}]},
                {"name": "c", "securityContext": {"procMount": "Unmasked"}, "lifecycle": {"stopSignal": "SIGINT"}},
            ],
            "volumes": [{"name": "n", "iscsi": {}}, {"name": "t", "projected": {"sources": [{"podCertificate": {}}]}}],
        });
        let found = spec_warnings(&loud, "spec.template.spec");
        let found: Vec<(&str, &str)> =
            found.iter().filter_map(|text| text.split_once(": accepted but not carried out: ")).collect();
        let waits = "the pod waits for a volume that no node can make";
        assert_eq!(
            found,
            [
                ("spec.template.spec.os.name", "all nodes run Linux"),
                ("spec.template.spec.volumes[0].iscsi", waits),
                ("spec.template.spec.containers[1].lifecycle.stopSignal", "the signal is that of the image"),
            ]
        );
    }
}
