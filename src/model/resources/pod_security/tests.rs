use super::*;
use raftsman_apimachinery::value::set;
use serde_json::json;

fn standard(level: Level, minor: Option<u64>) -> LevelVersion {
    LevelVersion { level, minor }
}

fn policy(labels: &[(&str, &str)]) -> (String, Vec<String>) {
    let label = |key: &str| {
        let key = key.strip_prefix("pod-security.kubernetes.io/").unwrap();
        labels.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
    };
    let (policy, errors) = Policy::from_labels(label);
    (format!("{} {}", policy.enforce, policy.warn), errors.into_iter().map(|error| error.message).collect())
}

#[test]
fn parses_policy_from_labels() {
    for (labels, expected) in [
        (&[][..], "privileged:latest privileged:latest"),
        (&[("enforce", "baseline")], "baseline:latest baseline:latest"),
        (&[("enforce", "restricted"), ("enforce-version", "v1.25")], "restricted:v1.25 restricted:v1.25"),
        (
            &[("enforce", "baseline"), ("warn", "restricted"), ("warn-version", "v1.0")],
            "baseline:latest restricted:v1.0",
        ),
        (&[("enforce", "restricted"), ("warn", "privileged")], "restricted:latest privileged:latest"),
        (&[("audit", "restricted")], "privileged:latest privileged:latest"),
    ] {
        assert_eq!(policy(labels), (expected.to_owned(), Vec::new()), "{labels:?}");
    }

    let (actual, errors) = policy(&[("enforce", "strict"), ("audit-version", "1.25"), ("warn-version", "v1.05")]);
    assert_eq!(actual, "restricted:latest privileged:latest");
    assert_eq!(
        errors,
        [
            "Invalid value: \"strict\": must be one of privileged, baseline, restricted",
            "Invalid value: \"1.25\": must be \"latest\" or \"v1.x\"",
            "Invalid value: \"v1.05\": must be \"latest\" or \"v1.x\"",
        ]
    );
}

/// A pod that satisfies the restricted level.
fn restricted_pod() -> Value {
    let context =
        json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"], "add": ["NET_BIND_SERVICE"] } });
    json!({
        "metadata": { "name": "p" },
        "spec": {
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{ "name": "a", "securityContext": context }, { "name": "b", "securityContext": context }],
            "volumes": [{ "name": "v", "emptyDir": {} }],
        },
    })
}

#[test]
fn default_pod_passes_baseline_but_not_restricted() {
    let plain = json!({ "metadata": {}, "spec": { "containers": [{ "name": "c" }] } });
    assert!(violations(standard(Level::Baseline, None), &plain).is_empty());
    assert!(violations(standard(Level::Restricted, None), &restricted_pod()).is_empty());
    assert_eq!(
        violations(standard(Level::Restricted, None), &plain).details(),
        "allowPrivilegeEscalation != false (container \"c\" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \"c\" must set securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"c\" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container \"c\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
}

#[test]
fn violations_use_upstream_messages() {
    let baseline = Level::Baseline;
    let restricted = Level::Restricted;
    let with_pod_field = |field: &str, value: Value| {
        let mut pod = restricted_pod();
        set(&mut pod, field, value);
        pod
    };
    let with_container_field = |field: &str, value: Value| {
        let mut pod = restricted_pod();
        set(&mut pod["spec"]["containers"][0], field, value);
        pod
    };

    for (pod, level, minor, expected) in [
        (with_pod_field("spec.hostNetwork", json!(true)), baseline, None, "host namespaces (hostNetwork=true)"),
        (
            with_pod_field(
                "spec.volumes",
                json!([{ "name": "h", "hostPath": { "path": "/" } }, { "name": "n", "nfs": {} }]),
            ),
            baseline,
            None,
            "hostPath volumes (volume \"h\")",
        ),
        (
            with_pod_field(
                "spec.volumes",
                json!([{ "name": "h", "hostPath": { "path": "/" } }, { "name": "n", "nfs": {} }]),
            ),
            restricted,
            None,
            "restricted volume types (volumes \"h\", \"n\" use restricted volume types \"hostPath\", \"nfs\")",
        ),
        (
            with_container_field("ports", json!([{ "hostPort": 80 }, { "hostPort": 443 }, { "containerPort": 1 }])),
            baseline,
            None,
            "hostPort (container \"a\" uses hostPorts 443, 80)",
        ),
        (
            with_container_field("livenessProbe.httpGet.host", json!("x")),
            baseline,
            None,
            "probe or lifecycle host (container \"a\" uses probe or lifecycle host \"x\")",
        ),
        (with_container_field("livenessProbe.httpGet.host", json!("x")), baseline, Some(33), ""),
        (
            with_container_field("securityContext.privileged", json!(true)),
            baseline,
            None,
            "privileged (container \"a\" must not set securityContext.privileged=true)",
        ),
        (
            with_container_field("securityContext.capabilities.add", json!(["SYS_ADMIN", "CHOWN"])),
            baseline,
            None,
            "non-default capabilities (container \"a\" must not include \"SYS_ADMIN\" in securityContext.capabilities.add)",
        ),
        (
            with_container_field("securityContext.capabilities.add", json!(["SYS_ADMIN", "CHOWN"])),
            restricted,
            None,
            "unrestricted capabilities (container \"a\" must not include \"CHOWN\", \"SYS_ADMIN\" in securityContext.capabilities.add)",
        ),
        (
            with_container_field("securityContext.procMount", json!("Unmasked")),
            baseline,
            None,
            "procMount (container \"a\" must not set securityContext.procMount to \"Unmasked\")",
        ),
        (
            with_pod_field("spec.securityContext.seLinuxOptions", json!({ "type": "container_engine_t", "user": "u" })),
            baseline,
            Some(30),
            "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type \"container_engine_t\"; user may not be set)",
        ),
        (
            with_pod_field("spec.securityContext.seccompProfile", json!({ "type": "Unconfined" })),
            restricted,
            None,
            "seccompProfile (pod must not set securityContext.seccompProfile.type to \"Unconfined\")",
        ),
        (
            with_pod_field(
                "spec.securityContext.sysctls",
                json!([{ "name": "net.ipv4.tcp_rmem" }, { "name": "kernel.sem" }]),
            ),
            baseline,
            Some(31),
            "forbidden sysctls (net.ipv4.tcp_rmem, kernel.sem)",
        ),
        (
            with_pod_field(
                "metadata.annotations",
                json!({ "container.apparmor.security.beta.kubernetes.io/a": "unconfined" }),
            ),
            baseline,
            None,
            "forbidden AppArmor profile (annotation must not set AppArmor profile type to \"container.apparmor.security.beta.kubernetes.io/a=\"unconfined\"\")",
        ),
        (
            with_container_field("securityContext.appArmorProfile", json!({ "type": "Unconfined" })),
            baseline,
            None,
            "forbidden AppArmor profile (container \"a\" must not set AppArmor profile type to \"Unconfined\")",
        ),
        (
            with_container_field("securityContext.windowsOptions.hostProcess", json!(true)),
            baseline,
            None,
            "hostProcess (container \"a\" must not set securityContext.windowsOptions.hostProcess=true)",
        ),
        (
            with_container_field("securityContext.runAsNonRoot", json!(false)),
            restricted,
            None,
            "runAsNonRoot != true (container \"a\" must not set securityContext.runAsNonRoot=false)",
        ),
        (
            with_pod_field("spec.securityContext.runAsUser", json!(0)),
            restricted,
            None,
            "runAsUser=0 (pod must not set runAsUser=0)",
        ),
        (with_pod_field("spec.securityContext.runAsUser", json!(0)), restricted, Some(22), ""),
    ] {
        assert_eq!(violations(standard(level, minor), &pod).details(), expected);
    }
}

#[test]
fn user_namespace_allows_root() {
    let mut pod = restricted_pod();
    set(&mut pod, "spec.securityContext", json!({ "runAsUser": 0, "seccompProfile": { "type": "Localhost" } }));
    set(&mut pod["spec"]["containers"][0], "securityContext.procMount", "Unmasked");
    set(&mut pod, "spec.hostUsers", false);
    assert_eq!(violations(standard(Level::Restricted, None), &pod).reasons(), "procMount");
    assert!(violations(standard(Level::Baseline, None), &pod).is_empty());
    let before = violations(standard(Level::Restricted, Some(34)), &pod);
    assert_eq!(before.reasons(), "procMount, runAsNonRoot != true, runAsUser=0");
}

#[test]
fn warnings_group_existing_pods() {
    let read = |privileged: bool| {
        move || {
            Some(
                json!({ "spec": { "containers": [{ "name": "c", "securityContext": { "privileged": privileged } }] } }),
            )
        }
    };
    let pods = [("b", Some("set"), read(true)), ("a", Some("set"), read(true)), ("c", None, read(false))];

    assert_eq!(
        check_existing_pods("x", standard(Level::Baseline, None), pods.into_iter()),
        [
            "existing pods in namespace \"x\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "a (and 1 other pod): privileged",
        ]
    );
}

#[test]
fn extracts_pod_templates_from_workloads() {
    let template = json!({ "metadata": {}, "spec": {} });
    let job = json!({ "spec": { "jobTemplate": { "spec": { "template": template } } } });
    assert_eq!(extract_pod("batch", "cronjobs", &job), Some(&template));
    assert_eq!(extract_pod("apps", "deployments", &json!({ "spec": { "template": template } })), Some(&template));
    assert_eq!(extract_pod("", "replicationcontrollers", &json!({ "spec": {} })), None);
    assert_eq!(extract_pod("", "services", &template), None);
}

#[test]
fn image_change_is_a_significant_update() {
    let pod = json!({ "spec": { "containers": [{ "name": "c", "image": "a" }] } });
    let mut other = pod.clone();
    set(&mut other, "metadata.labels.x", "y");
    assert!(!is_significant_update(&other, &pod));
    set(&mut other, "spec.ephemeralContainers", json!([{ "name": "e", "image": "a" }]));
    assert!(is_significant_update(&other, &pod));
    other["spec"] = json!({ "containers": [{ "name": "c", "image": "b" }] });
    assert!(is_significant_update(&other, &pod));
}
