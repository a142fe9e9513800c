//! Pod strategy tests.

use super::{NOW, assert_rejected, create, strategy, update, yaml};
use crate::kind::{DeletionGrace, Subresource};
use crate::registry;
use serde_json::json;

pub const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: default, labels: {app: web}}
spec:
  containers:
  - name: c
    image: nginx
    env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
    ports: [{containerPort: 80}]
    readinessProbe: {httpGet: {port: 80}}
    resources: {limits: {cpu: 0.5, memory: 1024Mi}}
    volumeMounts: [{name: config, mountPath: /etc/x}]
  volumes:
  - name: config
    configMap: {name: x}
  - name: empty
";

#[test]
fn pod_gets_upstream_defaults() {
    let pod = create(&yaml(POD)).unwrap();
    assert_eq!(
        pod["spec"],
        json!({
            "containers": [{
                "name": "c",
                "image": "nginx",
                "imagePullPolicy": "Always",
                "env": [{ "name": "IP", "valueFrom": { "fieldRef": { "apiVersion": "v1", "fieldPath": "status.podIP" } } }],
                "ports": [{ "containerPort": 80, "protocol": "TCP" }],
                "readinessProbe": {
                    "httpGet": { "path": "/", "port": 80, "scheme": "HTTP" },
                    "failureThreshold": 3, "periodSeconds": 10, "successThreshold": 1, "timeoutSeconds": 1,
                },
                "resources": { "limits": { "cpu": "500m", "memory": "1Gi" }, "requests": { "cpu": "500m", "memory": "1Gi" } },
                "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File",
                "volumeMounts": [{ "name": "config", "mountPath": "/etc/x" }],
            }],
            "dnsPolicy": "ClusterFirst",
            "enableServiceLinks": true,
            "restartPolicy": "Always",
            "schedulerName": "default-scheduler",
            "securityContext": {},
            "terminationGracePeriodSeconds": 30,
            "volumes": [
                { "name": "config", "configMap": { "name": "x", "defaultMode": 420 } },
                { "name": "empty", "emptyDir": {} },
            ],
        })
    );

    assert_eq!(pod["status"], json!({ "phase": "Pending", "qosClass": "Guaranteed" }));
    assert_eq!(pod["metadata"]["creationTimestamp"], NOW);
    assert_eq!(pod["metadata"]["generation"], 1);
}

#[test]
fn image_pull_policy_follows_the_tag() {
    for (image, policy) in [
        ("nginx", "Always"),
        ("nginx:latest", "Always"),
        ("nginx:1.27", "IfNotPresent"),
        ("host:5000/nginx", "Always"),
        ("host:5000/nginx:1", "IfNotPresent"),
        ("nginx@sha256:0123", "IfNotPresent"),
    ] {
        let mut pod = yaml(POD);
        pod["spec"]["containers"][0]["image"] = image.into();
        assert_eq!(create(&pod).unwrap()["spec"]["containers"][0]["imagePullPolicy"], policy, "{image}");
    }
}

#[test]
fn wrong_types_and_unknown_fields_have_paths() {
    let pod = yaml(
        "
apiVersion: v1
kind: Pod
metadata: {name: x, labels: {a: 1}, colour: red}
spec:
  containers:
  - {name: c, image: i, ports: [{containerPort: http}], tty: maybe}
  restartPolicies: Never
  activeDeadlineSeconds: 1.5
",
    );
    let strategy = registry::by_resource("", "v1", "pods").unwrap();

    let errors: Vec<(String, String)> =
        strategy.decode(pod).unwrap_err().into_iter().map(|cause| (cause.field, cause.message)).collect();
    let errors: Vec<(&str, &str)> = errors.iter().map(|(field, message)| (field.as_str(), message.as_str())).collect();
    assert_eq!(
        errors,
        [
            ("metadata.labels.a", "Invalid value: 1: must be a string, not a number"),
            ("spec.activeDeadlineSeconds", "Invalid value: 1.5: must be a 64-bit integer, not a number"),
            (
                "spec.containers[0].ports[0].containerPort",
                "Invalid value: \"http\": must be a 32-bit integer, not a string"
            ),
            ("spec.containers[0].tty", "Invalid value: \"maybe\": must be a boolean (true or false), not a string"),
        ]
    );

    let mut pod = yaml(POD);
    pod["spec"]["containers"][0]["imagee"] = "x".into();
    pod["metadata"]["colour"] = "red".into();
    let unknown: Vec<String> = strategy.decode(pod).unwrap().unknown.iter().map(ToString::to_string).collect();
    assert_eq!(
        unknown,
        [r#"unknown field "metadata.colour""#, r#"unknown field "spec.containers[0].imagee" (did you mean "image"?)"#]
    );
}

#[test]
fn decoding_omits_empty_fields_like_upstream() {
    let strategy = registry::by_resource("", "v1", "pods").unwrap();
    let decoded = strategy.decode(json!({
        "metadata": { "name": "x", "labels": {}, "creationTimestamp": null, "annotations": null, "namespace": "" },
        "spec": { "containers": [{ "name": "", "image": "i", "env": [], "securityContext": {} }], "volumes": [], "nodeName": "" },
        "status": {},
    }));

    assert_eq!(
        decoded.unwrap().object,
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": "x" },
            "spec": { "containers": [{ "name": "", "image": "i", "securityContext": {} }] },
            "status": {},
        })
    );
}

#[test]
fn invalid_pods_get_upstream_errors() {
    assert_rejected(
        "{apiVersion: v1, kind: Pod, metadata: {name: Web, namespace: default}, spec: {}}",
        &[
            "metadata.name: Invalid value: \"Web\": a lowercase RFC 1123 subdomain must consist of",
            "spec.containers: Required value",
        ],
    );
    assert_rejected(
        "
apiVersion: v1
kind: Pod
metadata: {name: x, namespace: default, labels: {-a: b, c: 'd e'}}
spec:
  restartPolicy: Sometimes
  dnsPolicy: Nowhere
  terminationGracePeriodSeconds: -1
  tolerations: [{operator: Equal, value: x}]
  containers:
  - {name: C, image: ' x'}
  - name: c
    ports: [{containerPort: 70000}, {containerPort: 80, protocol: ICMP, name: UPPER}]
    env: [{name: 'a=b'}, {name: V, value: x, valueFrom: {fieldRef: {fieldPath: spec.foo}}}]
    volumeMounts: [{name: gone, mountPath: /x}, {name: v, mountPath: /x, subPath: ../y}]
    livenessProbe: {exec: {command: [x]}, tcpSocket: {port: 1}, successThreshold: 2}
    resources: {requests: {cpu: 2, foo: 1}, limits: {cpu: 1}}
  - {name: c, image: i}
  volumes: [{name: v, emptyDir: {}, hostPath: {path: /}}, {name: v, secret: {}}]
",
        &[
            "metadata.labels: Invalid value: \"-a\": name part must consist of",
            "metadata.labels: Invalid value: \"d e\": a valid label must be an empty string or consist of",
            "spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type",
            "spec.volumes[1].secret.secretName: Required value",
            "spec.containers[0].name: Invalid value: \"C\": a lowercase RFC 1123 label must consist of",
            "spec.containers[1].image: Required value",
            "spec.containers[1].ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
            "spec.containers[1].ports[1].name: Invalid value: \"UPPER\": must contain only alpha-numeric characters",
            "spec.containers[1].ports[1].name: Invalid value: \"UPPER\": must contain at least one letter (a-z)",
            "spec.containers[1].ports[1].protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
            "spec.containers[1].env[0].name: Invalid value: \"a=b\": a valid environment variable name",
            "spec.containers[1].env[1].valueFrom.fieldRef.fieldPath: Unsupported value: \"spec.foo\": supported values: \"metadata.name\"",
            "spec.containers[1].env[1].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty",
            "spec.containers[1].volumeMounts[0].name: Not found: \"gone\"",
            "spec.containers[1].volumeMounts[1].name: Not found: \"v\"",
            "spec.containers[1].volumeMounts[1].mountPath: Invalid value: \"/x\": must be unique",
            "spec.containers[1].volumeMounts.subPath: Invalid value: \"../y\": must not contain '..'",
            "spec.containers[1].resources.requests[foo]: Invalid value: \"foo\": must be a standard resource type or fully qualified",
            "spec.containers[1].resources.requests[foo]: Invalid value: \"foo\": must be a standard resource for containers",
            "spec.containers[1].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
            "spec.containers[1].livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type",
            "spec.containers[1].livenessProbe.successThreshold: Invalid value: 2: must be 1",
            "spec.containers[2].name: Duplicate value: \"c\"",
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"Never\", \"OnFailure\"",
            "spec.dnsPolicy: Unsupported value: \"Nowhere\"",
            "spec.tolerations[0].operator: Invalid value: \"Equal\": operator must be Exists when `key` is empty",
            "spec.containers[0].image: Invalid value: \" x\": must not have leading or trailing whitespace",
        ],
    );
}

#[test]
fn invalid_security_contexts_and_limits_get_upstream_errors() {
    assert_rejected(
        "
apiVersion: v1
kind: Pod
metadata: {name: x, namespace: default, annotations: {controller.kubernetes.io/pod-deletion-cost: high}}
spec:
  hostNetwork: true
  hostnameOverride: a_b
  nodeName: n1
  schedulingGates: [{name: g}, {name: g}]
  resources: {limits: {cpu: 1, ephemeral-storage: 1Gi, hugepages-2Mi: 4Mi}}
  securityContext:
    runAsUser: -1
    supplementalGroups: [4294967296]
    supplementalGroupsPolicy: Sometimes
    sysctls: [{name: net.core.somaxconn, value: '1'}, {name: 'A b', value: '1'}]
    seccompProfile: {type: Localhost}
  containers:
  - name: c
    image: i
    restartPolicyRules: [{action: Restart}]
    resources: {requests: {cpu: 2}, limits: {cpu: 3}}
    securityContext: {privileged: true, allowPrivilegeEscalation: false, runAsGroup: -1, procMount: Unmasked}
    ports: [{containerPort: 80, hostPort: 81}]
",
        &[
            "spec.containers[0].securityContext.runAsGroup: Invalid value: -1: must be between 0 and 2147483647, inclusive",
            "spec.containers[0].securityContext.procMount: Invalid value: \"Unmasked\": `hostUsers` must be false",
            "spec.containers[0].securityContext: Invalid value: {",
            "spec.containers[0].restartPolicy: Required value: must specify restartPolicy when restart rules are used",
            "spec.containers[0].restartPolicyRules[0].exitCodes: Required value: must be specified",
            "spec.containers[0].ports[0].hostPort: Invalid value: 81: must match `containerPort` when `hostNetwork` is true",
            "spec.resources.limits[ephemeral-storage]: Unsupported value: \"ephemeral-storage\": supported values: \"cpu\", \"hugepages-\", \"memory\"",
            "spec.resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
            "spec.resources.containers[0][cpu].limits: Invalid value: \"3\": must be less than or equal to pod limits of 1",
            "spec.securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive",
            "spec.securityContext.supplementalGroups[0]: Invalid value: 4294967296: must be between",
            "spec.securityContext.sysctls[0].name: Invalid value: \"net.core.somaxconn\": may not be specified when 'hostNetwork' is true",
            "spec.securityContext.sysctls[1].name: Invalid value: \"A b\": must have at most 253 characters and match regex",
            "spec.securityContext.supplementalGroupsPolicy: Unsupported value: \"Sometimes\": supported values: \"Merge\", \"Strict\"",
            "spec.securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost",
            "spec.hostnameOverride: Invalid value: \"a_b\": a lowercase RFC 1123 subdomain must consist of",
            "spec.hostnameOverride: Forbidden: may not be specified when hostNetwork is true",
            "spec.schedulingGates[1]: Duplicate value: \"g\"",
            "metadata.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"high\": must be a 32bit integer",
            "spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared",
        ],
    );
}

#[test]
fn invalid_volume_files_get_upstream_errors() {
    assert_rejected(
        "
apiVersion: v1
kind: Pod
metadata: {name: x, namespace: default}
spec:
  serviceAccountName: default
  containers: [{name: c, image: i}]
  volumes:
  - name: a
    downwardAPI:
      items:
      - {path: /up, fieldRef: {fieldPath: status.podIP}}
      - {path: ..cpu, resourceFieldRef: {resource: limits.cpu, divisor: 1k}}
      - {path: none}
  - name: b
    projected:
      sources:
      - {secret: {}, configMap: {name: c, items: [{key: k, path: ../x}]}}
      - {serviceAccountToken: {expirationSeconds: 60, path: token}}
",
        &[
            "spec.volumes[0].downwardAPI.path: Invalid value: \"/up\": must be a relative path",
            "spec.volumes[0].downwardAPI.fieldRef.fieldPath: Unsupported value: \"status.podIP\"",
            "spec.volumes[0].downwardAPI.path: Invalid value: \"..cpu\": must not start with '..'",
            "spec.volumes[0].downwardAPI.resourceFieldRef.containerName: Required value",
            "spec.volumes[0].downwardAPI.resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values 1m and 1 are",
            "spec.volumes[0].downwardAPI: Required value: one of fieldRef and resourceFieldRef is required",
            "spec.volumes[1].projected.sources[0].configMap.items[0].path: Invalid value: \"../x\": must not contain '..'",
            "spec.volumes[1].projected.sources[0].secret.name: Required value",
            "spec.volumes[1].projected.sources[0]: Forbidden: may not specify more than 1 volume type per source",
            "spec.volumes[1].projected.sources[1].serviceAccountToken.expirationSeconds: Invalid value: 60: may not specify",
        ],
    );
}

#[test]
fn pod_level_requests_default_to_container_totals() {
    let pod = create(&yaml(
        "
apiVersion: v1
kind: Pod
metadata: {name: x, namespace: default}
spec:
  imagePullSecrets: [{name: ''}]
  resources: {limits: {cpu: 2, memory: 1Gi}}
  initContainers:
  - {name: i, image: x, resources: {requests: {cpu: 700m}}, ports: [{containerPort: 80, hostPort: 80}]}
  containers:
  - {name: c, image: x, resources: {requests: {cpu: 500m}}, ports: [{containerPort: 80, hostPort: 80}]}
",
    ))
    .unwrap();

    assert_eq!(pod["spec"]["resources"]["requests"], json!({ "cpu": "700m", "memory": "1Gi" }));
    assert_eq!(pod["status"]["qosClass"], "Burstable");
}

#[test]
fn pod_updates_change_only_mutable_fields() {
    let old = create(&yaml(POD)).unwrap();
    let mut new = old.clone();
    new["spec"]["containers"][0]["image"] = "nginx:2".into();
    new["spec"]["tolerations"] = json!([{ "key": "a", "operator": "Exists" }]);
    new["status"] = json!({ "phase": "Failed" });
    let changed = update(&new, &old, None).unwrap();
    assert_eq!(changed["status"], old["status"], "an update of the main resource keeps the status");
    assert_eq!(changed["metadata"]["generation"], 2);

    let mut new = changed.clone();
    new["spec"]["tolerations"] = json!([]);
    new["spec"]["hostname"] = "h".into();
    let causes = update(&new, &changed, None).unwrap_err();
    assert_eq!(causes[0].field, "spec.tolerations");
    assert!(
        causes[1]
            .message
            .starts_with("Forbidden: pod updates may not change fields other than `spec.containers[*].image`")
    );
    assert!(causes[1].message.ends_with("changed spec.hostname"), "{}", causes[1].message);

    let mut status = changed.clone();
    status["status"] = json!({ "phase": "Running" });
    status["spec"]["hostname"] = "h".into();
    let running = update(&status, &changed, Some(Subresource::Status)).unwrap();
    assert_eq!(running["spec"], changed["spec"], "a status update keeps the spec");
    assert_eq!(running["status"], json!({ "phase": "Running", "qosClass": "Guaranteed" }));
    assert_eq!(running["metadata"]["generation"], 2);

    let mut renamed = changed.clone();
    renamed["metadata"]["uid"] = "other".into();
    let mut with_uid = changed.clone();
    with_uid["metadata"]["uid"] = "one".into();
    let causes = update(&renamed, &with_uid, None).unwrap_err();
    assert_eq!(causes[0].field, "metadata.uid");
}

#[test]
fn app_armor_annotation_gets_a_warning_only_without_the_field() {
    let strategy = registry::by_resource("", "v1", "pods").unwrap();
    let count_warnings = |pod: &serde_json::Value| {
        let warnings = [strategy.create_warnings(pod), strategy.warnings(&create(pod).unwrap())].concat();
        warnings.iter().filter(|warning| warning.contains("deprecated since v1.30")).count()
    };

    let mut pod = yaml(POD);
    pod["metadata"]["annotations"] = json!({ "container.apparmor.security.beta.kubernetes.io/c": "unconfined" });
    pod["spec"] = json!({ "containers": [{ "name": "c", "image": "x" }] });
    assert_eq!(count_warnings(&pod), 1);

    pod["spec"]["containers"][0]["securityContext"] = json!({ "appArmorProfile": { "type": "Unconfined" } });
    assert_eq!(count_warnings(&pod), 0);
}

#[test]
fn app_armor_annotation_is_copied_unless_the_pod_has_the_same_profile() {
    let profile = json!({ "type": "Localhost", "localhostProfile": "web" });
    let mut pod = yaml(POD);
    pod["metadata"]["annotations"] = json!({ "container.apparmor.security.beta.kubernetes.io/c": "localhost/web" });
    pod["spec"] = json!({ "containers": [{ "name": "c", "image": "x" }] });
    assert_eq!(create(&pod).unwrap()["spec"]["containers"][0]["securityContext"]["appArmorProfile"], profile);

    pod["spec"]["securityContext"] = json!({ "appArmorProfile": profile });
    assert!(create(&pod).unwrap()["spec"]["containers"][0]["securityContext"].is_null());
}

#[test]
fn grace_period_applies_only_to_active_scheduled_pods() {
    let strategy = registry::by_resource("", "v1", "pods").unwrap();
    let mut pod = create(&yaml(POD)).unwrap();
    assert_eq!(strategy.deletion_grace(&pod), DeletionGrace::Immediate);

    pod["spec"]["nodeName"] = "n1".into();
    assert_eq!(strategy.deletion_grace(&pod), DeletionGrace::Seconds(30));

    for (period, grace) in
        [(7, DeletionGrace::Seconds(7)), (0, DeletionGrace::Seconds(0)), (-5, DeletionGrace::Seconds(1))]
    {
        pod["spec"]["terminationGracePeriodSeconds"] = period.into();
        assert_eq!(strategy.deletion_grace(&pod), grace);
    }
    assert_eq!(strategy.index(&pod), [("pod-node", "n1".to_owned()), ("pod-orphan", "default".to_owned())]);

    pod["status"]["phase"] = "Failed".into();
    assert_eq!(strategy.deletion_grace(&pod), DeletionGrace::Immediate);
    let fields = strategy.fields(&pod);
    assert!(fields.contains(&("spec.hostNetwork", "false".to_owned())));
    assert!(fields.contains(&("status.phase", "Failed".to_owned())));
}

#[test]
fn a_fenced_pod_is_not_deleted_at_once() {
    let strategy = registry::by_resource("", "v1", "pods").unwrap();
    let mut pod = create(&yaml(POD)).unwrap();
    pod["spec"]["nodeName"] = "n1".into();
    pod["spec"]["terminationGracePeriodSeconds"] = 0.into();
    assert_eq!(strategy.deletion_grace(&pod), DeletionGrace::Seconds(0));
    pod["status"]["conditions"] = json!([{"type": "raftsman.io/Fenced", "status": "True"}]);
    assert_eq!(strategy.deletion_grace(&pod), DeletionGrace::Seconds(1));
}

#[test]
fn file_key_ref_requires_empty_dir() {
    let invalid_fields = |volume: &str, path: &str, key: &str| -> Vec<String> {
        let mut pod = yaml(POD);
        let file = json!({"volumeName": volume, "path": path, "key": key});
        pod["spec"]["containers"][0]["env"] = json!([{"name": "A", "valueFrom": {"fileKeyRef": file}}]);
        let causes = create(&pod).err().unwrap_or_default();
        causes.iter().map(|cause| cause.field.replace("spec.containers[0].env[0].valueFrom.fileKeyRef.", "")).collect()
    };
    assert_eq!(invalid_fields("empty", "a/env", "A"), [""; 0]);
    assert_eq!(invalid_fields("config", "../env", "A=B"), ["key", "path", "volumeName"]);
    assert_eq!(invalid_fields("absent", "env", "A"), ["volumeName"]);
}

#[test]
fn null_list_items_and_quantities_are_zero_values() {
    let mut pod = yaml(POD);
    let resources = json!({ "limits": { "cpu": null } });
    pod["spec"] = json!({ "containers": [{ "name": "c", "image": "x", "args": ["a", null], "resources": resources }] });

    let created = create(&pod).unwrap();
    assert_eq!(created["spec"]["containers"][0]["args"], json!(["a", ""]));
    assert_eq!(created["spec"]["containers"][0]["resources"]["limits"]["cpu"], "0");

    pod["spec"]["containers"] = json!([null]);
    assert!(create(&pod).is_err());
}

#[test]
fn ephemeral_containers_can_only_be_added_after_create() {
    let debugger = json!([{"name": "look", "image": "busybox", "targetContainerName": "c"}]);

    let mut early = yaml(POD);
    early["spec"]["ephemeralContainers"] = debugger.clone();
    assert_eq!(create(&early).unwrap_err()[0].field, "spec.ephemeralContainers");

    let old = create(&yaml(POD)).unwrap();
    let with = |list: serde_json::Value| {
        let mut pod = old.clone();
        pod["spec"]["ephemeralContainers"] = list;
        pod
    };
    let subresource = Some(Subresource::EphemeralContainers);

    let with_debugger = update(&with(debugger), &old, subresource).unwrap();
    assert_eq!(
        (&with_debugger["metadata"]["generation"], &with_debugger["spec"]["containers"]),
        (&json!(2), &old["spec"]["containers"])
    );

    for (list, field) in [
        (json!([]), "spec.ephemeralContainers"),
        (json!([{"name": "look", "image": "other", "targetContainerName": "c"}]), "spec.ephemeralContainers"),
    ] {
        assert_eq!(update(&with(list), &with_debugger, subresource).unwrap_err()[0].field, field);
    }

    for (list, field) in [
        (json!([{"name": "c", "image": "a"}]), "spec.ephemeralContainers[0].name"),
        (json!([{"name": "x", "image": "a", "ports": [{"containerPort": 1}]}]), "spec.ephemeralContainers[0].ports"),
        (
            json!([{"name": "x", "image": "a", "targetContainerName": "y"}]),
            "spec.ephemeralContainers[0].targetContainerName",
        ),
        (json!([{"name": "x", "image": "a", "restartPolicy": "Always"}]), "spec.ephemeralContainers[0].restartPolicy"),
        (
            json!([{"name": "x", "image": "a", "volumeMounts": [{"name": "empty", "mountPath": "/a", "subPath": "a"}]}]),
            "spec.ephemeralContainers[0].volumeMounts[0].subPath",
        ),
    ] {
        assert_eq!(update(&with(list), &old, subresource).unwrap_err()[0].field, field);
    }
}

#[test]
fn negative_grace_period_counts_as_one_second_in_an_update() {
    let with_grace = |mut pod: serde_json::Value, seconds: i64| {
        pod["spec"]["terminationGracePeriodSeconds"] = seconds.into();
        pod
    };
    let old = create(&with_grace(yaml(POD), -1)).unwrap();

    // The default applies before field management, which must see no change.
    let mut defaulted = with_grace(old.clone(), -1);
    super::strategy(&old).default(&mut defaulted);
    assert_eq!(defaulted, old);

    assert_eq!(update(&with_grace(old.clone(), -1), &old, None).unwrap()["spec"], old["spec"]);
    let longer = with_grace(old.clone(), 30);
    assert!(update(&with_grace(old, -1), &longer, None).is_err(), "the grace period is immutable");
}

fn update_status(old: &serde_json::Value, status: serde_json::Value) -> Result<serde_json::Value, Vec<String>> {
    let mut new = old.clone();
    new["status"] = status;

    let subresource = Some(Subresource::Status);
    let updated = update(&new, old, subresource).and_then(|updated| {
        let causes = strategy(old).validate_client_update(&updated, old, subresource);
        if causes.is_empty() { Ok(updated) } else { Err(causes) }
    });

    updated.map_err(|causes| causes.into_iter().map(|cause| cause.field).collect())
}

#[test]
fn a_terminated_container_runs_again_only_if_its_policy_restarts_it() {
    let with_state = |state| json!({ "containerStatuses": [{ "name": "c", "state": state }] });

    for (policy, exit_code, restarts) in
        [("Always", 0, true), ("OnFailure", 1, true), ("OnFailure", 0, false), ("Never", 1, false)]
    {
        let mut pod = yaml(POD);
        pod["spec"]["restartPolicy"] = policy.into();
        let terminated = with_state(json!({ "terminated": { "exitCode": exit_code } }));
        let terminated = update_status(&create(&pod).unwrap(), terminated).unwrap();

        let errors = update_status(&terminated, with_state(json!({ "running": {} }))).err();
        let expected = (!restarts).then(|| vec!["status.containerStatuses[0].state".to_owned()]);
        assert_eq!(errors, expected, "{policy} {exit_code}");
    }
}

#[test]
fn a_status_update_keeps_the_observed_generations_that_it_omits() {
    let condition = json!({ "type": "Ready", "status": "True", "observedGeneration": 1 });
    let status = json!({ "observedGeneration": 1, "conditions": [condition] });
    let observed = update_status(&create(&yaml(POD)).unwrap(), status).unwrap();

    let updated = update_status(&observed, json!({ "conditions": [{ "type": "Ready", "status": "True" }] })).unwrap();
    assert_eq!(updated["status"], observed["status"]);
}
