//! What a tenant gets only from an administrator, or not at all: volumes, high priorities, and a say over others' pods.

use super::TIMEOUT;
use super::bystander::ROLLED_APP;
use super::generator::Generator;
use super::manifests::{annotated, claim, web_pod};
use super::testbed::{NODE, Testbed};
use super::user::text_at;
use anyhow::{Result, ensure};
use serde_json::json;

const CLAIMS: &str = "persistentvolumeclaims";
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

pub fn volumes(testbed: &Testbed) -> Result<()> {
    let tenant = &testbed.limited;
    let other_class = json!({ CLASS_ANNOTATION: "disks" });

    for annotations in [json!({}), other_class.clone()] {
        let local = annotated(claim(Some("local-path"), "1Gi"), annotations);
        tenant.try_create(CLAIMS, "local", local)?.expect_refusal(403, "exceeded quota")?;
    }

    // The default class, `local-path`, would give this one a volume that its quota does not count.
    tenant.create(CLAIMS, "classless", annotated(claim(None, "1Gi"), other_class))?;
    testbed.cluster.wait("the claim has the class of its annotation", TIMEOUT, || {
        let claim = tenant.get(CLAIMS, "classless")?;
        ensure!(text_at(&claim, "/spec/storageClassName")? == "disks", "{}", claim["spec"]);
        Ok(true)
    })?;

    let gold = json!({
        "storageClassName": "gold", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Ti" },
        "csi": { "driver": "absent.test", "volumeHandle": "gold" },
    });
    testbed.create_cluster_object("/api/v1/persistentvolumes", "gold", json!({ "spec": gold }))?;

    let mut declared = annotated(claim(Some("disks"), "1Gi"), json!({ "pv.kubernetes.io/bind-completed": "yes" }));
    declared["spec"]["volumeName"] = json!("gold");
    tenant.create(CLAIMS, "declared", declared)?;
    tenant.wait_for_event("declared", "VolumeMismatch")
}

pub fn priority(testbed: &Testbed) -> Result<()> {
    let tenant = &testbed.limited;
    testbed.create_cluster_object("/apis/scheduling.k8s.io/v1/priorityclasses", "high", json!({ "value": 1000 }))?;

    let dry_run = format!("{}?dryRun=All", tenant.collection("pods"));
    let mut pod = web_pod("high");
    pod["spec"]["priorityClassName"] = json!("high");
    tenant.post(&dry_run, "high", pod.clone())?.expect_refusal(403, "outranks")?;

    let scope = json!({ "scopeName": "PriorityClass", "operator": "In", "values": ["high"] });
    let quota = json!({ "spec": { "hard": { "pods": "1" }, "scopeSelector": { "matchExpressions": [scope] } } });
    testbed.admin.within(tenant.namespace).create("resourcequotas", "high", quota)?;
    tenant.post(&dry_run, "high", pod)?.ok().map(drop)
}

/// Each pod would keep the bystander's rollouts off the node. It names the node, because such a pod runs there already.
pub fn affinity(testbed: &Testbed) -> Result<()> {
    let mut generator = Generator::seeded()?;
    let scopes = [("namespaces", json!([testbed.bystander.user.namespace])), ("namespaceSelector", json!({}))];

    for (field, scope) in scopes {
        let selector = json!({ "matchLabels": { "app": ROLLED_APP } });
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": selector, field: scope });
        let mut pod = generator.affine_pod("podAntiAffinity", &[term]);
        pod["spec"]["nodeName"] = json!(NODE);

        testbed.noisy.try_create("pods", "exclusive", pod)?.expect_refusal(403, "other namespaces")?;
    }
    Ok(())
}
