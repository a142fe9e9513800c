//! The pods that mount a claim for a volume command, and the user's pods that share it with them.

use super::helper::{self, MOUNT_PATH, Operation};
use raftsman_api::pod::is_terminal_phase;
use raftsman_api::volumes::{HOSTNAME, LOCAL_PATH, LOCAL_PATH_NODE};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_client::connect::ClientError;
use raftsman_runtime::SELF_IMAGE;
use serde_json::{Value, json};
use std::str::FromStr;

pub(super) const HELPER_LABEL: &str = "raftsman.io/volume-helper";
pub(super) const CONTAINER: &str = "helper";

/// What root needs to write files of any owner. Pod Security `baseline` allows all of them.
const WRITER_CAPABILITIES: [&str; 6] = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "MKNOD", "SETFCAP"];

/// The value of `--run-as`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunAs {
    user: u32,
    groups: Vec<u32>,
}

impl FromStr for RunAs {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (user, groups) = text.split_once(':')?;
            let groups = groups.split(',').map(|group| group.parse().ok()).collect::<Option<_>>()?;
            Some(Self { user: user.parse().ok().filter(|user| *user != 0)?, groups })
        };
        parse().ok_or("expected a user other than root and its groups, as numbers, such as 999:999")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    /// Writes to a volume that holds no data of the user's, so `fsGroup` may be applied to it.
    WriteNew,
}

/// The manifest of a helper pod.
pub(super) struct HelperPod<'a> {
    pub name: &'a str,
    pub claim: &'a str,
    pub access: Access,
    pub run_as: Option<&'a RunAs>,
    /// The node that the pod must run on.
    pub node: Option<&'a str>,
    /// The claim's volume, if it is known.
    pub volume: Option<&'a Value>,
    /// A pod of the application, which must be able to run where a new volume is created.
    pub neighbor: Option<&'a Value>,
}

impl HelperPod<'_> {
    pub fn manifest(&self) -> Value {
        let capabilities: &[&str] = match (self.run_as, self.access) {
            (Some(_), _) => &[],
            (None, Access::Read) => &["DAC_OVERRIDE"],
            (None, _) => &WRITER_CAPABILITIES,
        };

        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": self.name, "labels": { HELPER_LABEL: "true" } },
            "spec": {
                "restartPolicy": "Never",
                // With 0, the object would be gone before its processes.
                "terminationGracePeriodSeconds": 5,
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "securityContext": self.security_context(),
                "volumes": [{ "name": "volume", "persistentVolumeClaim": { "claimName": self.claim } }],
                "containers": [{
                    "name": CONTAINER,
                    "image": SELF_IMAGE,
                    "imagePullPolicy": "IfNotPresent",
                    "command": helper::command_line(Operation::Wait),
                    "terminationMessagePolicy": "FallbackToLogsOnError",
                    "volumeMounts": [{ "name": "volume", "mountPath": MOUNT_PATH, "readOnly": self.access == Access::Read }],
                    "securityContext": {
                        "allowPrivilegeEscalation": false,
                        "readOnlyRootFilesystem": true,
                        "capabilities": { "drop": ["ALL"], "add": capabilities },
                    },
                    "resources": {
                        "requests": { "cpu": "10m", "memory": "64Mi" },
                        "limits": { "cpu": "1", "memory": "512Mi" },
                    },
                }],
            },
        });

        self.place(&mut pod);
        pod
    }

    fn security_context(&self) -> Value {
        let mut context = json!({ "runAsUser": 0, "runAsGroup": 0, "seccompProfile": { "type": "RuntimeDefault" } });
        let Some(RunAs { user, groups }) = self.run_as else { return context };

        context["runAsNonRoot"] = true.into();
        context["runAsUser"] = json!(user);
        context["runAsGroup"] = json!(groups.first());
        context["supplementalGroups"] = json!(groups);
        // The root of a new file system belongs to root.
        if self.access == Access::WriteNew {
            context["fsGroup"] = json!(groups.last());
            context["fsGroupChangePolicy"] = "OnRootMismatch".into();
        }
        context
    }

    fn place(&self, pod: &mut Value) {
        let on_node =
            |node: &str| json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });

        // Not by `nodeName`: only the scheduler makes a class create the volume.
        if let Some(node) = self.node {
            let required = json!({ "nodeSelectorTerms": [on_node(node)] });
            set(pod, "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution", required);
        }

        // With only one possible node, a taint must not keep the pod off: a node is usually cordoned before its volumes move.
        if self.node.is_some() || self.volume.and_then(node_of).is_some() {
            return set(pod, "spec.tolerations", json!([{ "operator": "Exists" }]));
        }

        let Some(neighbor) = self.neighbor else { return };
        copy(pod, neighbor, "spec.tolerations");
        copy(pod, neighbor, "spec.nodeSelector");
        copy(pod, neighbor, "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution");
        if let Some(node) = scheduled_node(neighbor) {
            let preferred = json!([{ "weight": 100, "preference": on_node(node) }]);
            set(pod, "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution", preferred);
        }
    }
}

/// The only node that can mount a volume.
pub(super) fn node_of(volume: &Value) -> Option<&str> {
    if volume.text("spec.csi.driver") == LOCAL_PATH {
        return volume.at("spec.csi.volumeAttributes")[LOCAL_PATH_NODE].as_str();
    }

    let [term] = volume.list("spec.nodeAffinity.required.nodeSelectorTerms") else { return None };
    let requirements = term.list("matchExpressions").iter().chain(term.list("matchFields"));
    let mut by_name = requirements.filter(|requirement| {
        [HOSTNAME, "metadata.name"].contains(&requirement.text("key")) && requirement.text("operator") == "In"
    });

    match by_name.next()?.list("values") {
        [node] => node.as_str(),
        _ => None,
    }
}

pub(super) fn scheduled_node(pod: &Value) -> Option<&str> {
    Some(pod.text("spec.nodeName")).filter(|node| !node.is_empty())
}

pub(super) fn is_helper(pod: &Value) -> bool {
    meta::label(pod, HELPER_LABEL).is_some()
}

pub(super) fn has_finished(pod: &Value) -> bool {
    is_terminal_phase(pod.text("status.phase"))
}

/// The unfinished pods that name a claim, helpers included.
pub(super) fn users<'a>(pods: &'a [Value], claim: &'a str) -> impl Iterator<Item = &'a Value> + Clone {
    let names_claim = move |volume: &Value| volume.text("persistentVolumeClaim.claimName") == claim;
    pods.iter().filter(move |pod| !has_finished(pod) && pod.list("spec.volumes").iter().any(names_claim))
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum HelperState {
    Running,
    Starting(String),
    Ended(String),
}

pub(super) fn state(pod: &Value) -> HelperState {
    let name = meta::name(pod);
    let container = pod.list("status.containerStatuses").iter().find(|status| status.text("name") == CONTAINER);
    let container = container.unwrap_or(&Value::Null);

    if has_finished(pod) || meta::is_deleting(pod) {
        let node = pod.text("spec.nodeName");
        let message = container.text("state.terminated.message");

        return HelperState::Ended(if message.contains("unrecognized subcommand") {
            format!("node {node} runs a release of raftsman without `volume`; upgrade it")
        } else {
            format!("pod {name} on node {node} has ended: {} {message}", pod.text("status.message")).trim().to_owned()
        });
    }
    if container.has("state.running") {
        return HelperState::Running;
    }

    let scheduling = meta::condition(pod, "PodScheduled").map_or("", |condition| condition.text("message"));
    HelperState::Starting(match scheduling {
        "" => format!("pod {name} to start (see `raftsman describe pod {name} -n {}`)", meta::namespace(pod)),
        _ => format!("pod {name} to be scheduled ({scheduling})"),
    })
}

/// Adds the remedy to a rejection of a helper pod.
pub(super) fn explain_rejection(error: ClientError) -> anyhow::Error {
    if !error.message().contains("violates PodSecurity") {
        return error.into();
    }
    anyhow::anyhow!(
        "{}; name the files' owner with --run-as UID:GID, so that the pod need not run as root",
        error.message()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_as_takes_an_ordinary_user_and_its_groups() {
        assert_eq!("7:8,0".parse(), Ok(RunAs { user: 7, groups: vec![8, 0] }));

        for text in ["", "7", "7:", "0:0", "postgres:postgres", "7:8,", "-1:1"] {
            assert!(text.parse::<RunAs>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_new_volume_goes_where_the_application_can_run() {
        let neighbor = json!({ "spec": { "nodeSelector": { "disk": "ssd" }, "tolerations": [{ "key": "db" }] } });
        let helper = HelperPod {
            name: "h",
            claim: "data",
            access: Access::WriteNew,
            run_as: None,
            node: None,
            volume: None,
            neighbor: Some(&neighbor),
        };

        let spec = &helper.manifest()["spec"];
        assert_eq!(spec["nodeSelector"], neighbor["spec"]["nodeSelector"]);
        assert_eq!(spec["tolerations"], neighbor["spec"]["tolerations"]);

        let pinned = HelperPod { node: Some("n2"), ..helper }.manifest();
        assert_eq!(pinned["spec"]["tolerations"], json!([{ "operator": "Exists" }]));
    }
}
