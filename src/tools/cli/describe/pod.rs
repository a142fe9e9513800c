//! Describer for Pods and pod templates.

use crate::describe::page::{Page, items, value_text};
use serde_json::Value;

pub(super) fn describe(page: &mut Page, pod: &Value) {
    let spec = &pod["spec"];
    let status = &pod["status"];

    let host = value_text(&status["hostIP"]);
    let node = value_text(&spec["nodeName"]);
    page.field("Node", if host.is_empty() { node } else { format!("{node}/{host}") });
    page.optional_field("Start Time", &status["startTime"]);
    page.field("Status", value_text(&status["phase"]));
    page.optional_field("Reason", &status["reason"]);
    page.optional_field("Message", &status["message"]);

    page.field("IP", value_text(&status["podIP"]));
    let addresses: Vec<String> = items(&status["podIPs"]).map(|item| value_text(&item["ip"])).collect();
    if addresses.len() > 1 {
        page.field("IPs", addresses.join(", "));
    }

    page.optional_field("Nominated Node", &status["nominatedNodeName"]);
    page.optional_field("Priority Class", &spec["priorityClassName"]);
    page.optional_field("QoS Class", &status["qosClass"]);
    page.optional_field("Service Account", &spec["serviceAccountName"]);

    for (title, list, statuses) in [
        ("Init Containers", "initContainers", "initContainerStatuses"),
        ("Containers", "containers", "containerStatuses"),
        ("Ephemeral Containers", "ephemeralContainers", "ephemeralContainerStatuses"),
    ] {
        if items(&spec[list]).next().is_some() {
            page.section(title, |page| containers(page, &spec[list], &status[statuses]));
        }
    }

    page.conditions(pod);
    volumes(page, &spec["volumes"]);
    page.map("Node-Selectors", &spec["nodeSelector"]);
    let tolerations: Vec<String> = items(&spec["tolerations"]).map(format_toleration).collect();
    page.lines("Tolerations", &tolerations);
}

pub(super) fn template(page: &mut Page, template: &Value) {
    page.section("Pod Template", |page| {
        page.map("Labels", &template["metadata"]["labels"]);
        let spec = &template["spec"];
        page.optional_field("Service Account", &spec["serviceAccountName"]);
        for (title, list) in [("Init Containers", "initContainers"), ("Containers", "containers")] {
            if items(&spec[list]).next().is_some() {
                page.section(title, |page| containers(page, &spec[list], &Value::Null));
            }
        }
        volumes(page, &spec["volumes"]);
    });
}

/// Writes containers, with their statuses if known.
fn containers(page: &mut Page, containers: &Value, statuses: &Value) {
    for container in items(containers) {
        page.section(&value_text(&container["name"]), |page| {
            let status = items(statuses).find(|status| status["name"] == container["name"]);
            if let Some(status) = status {
                page.optional_field("Container ID", &status["containerID"]);
            }
            page.field("Image", value_text(&container["image"]));
            if let Some(status) = status {
                page.optional_field("Image ID", &status["imageID"]);
            }

            let ports: Vec<String> = items(&container["ports"])
                .map(|port| format!("{}/{}", port["containerPort"], port["protocol"].as_str().unwrap_or("TCP")))
                .collect();
            page.field("Ports", ports.join(", "));

            for (title, field) in [("Command", "command"), ("Args", "args")] {
                if items(&container[field]).next().is_some() {
                    page.lines(title, &items(&container[field]).map(value_text).collect::<Vec<_>>());
                }
            }

            if let Some(status) = status {
                write_state(page, "State", &status["state"]);
                write_state(page, "Last State", &status["lastState"]);
                page.field("Ready", if status["ready"] == true { "True" } else { "False" });
                page.field("Restart Count", value_text(&status["restartCount"]));
            }

            page.optional_field("Limits", &container["resources"]["limits"]);
            page.optional_field("Requests", &container["resources"]["requests"]);

            for (title, field) in
                [("Liveness", "livenessProbe"), ("Readiness", "readinessProbe"), ("Startup", "startupProbe")]
            {
                if container[field].is_object() {
                    page.field(title, format_probe(&container[field]));
                }
            }

            page.lines("Environment", &items(&container["env"]).map(format_env_var).collect::<Vec<_>>());
            let env_sources: Vec<String> = items(&container["envFrom"]).map(format_env_source).collect();
            if !env_sources.is_empty() {
                page.lines("Environment From", &env_sources);
            }

            let mounts = items(&container["volumeMounts"]).map(|mount| {
                let mode = if mount["readOnly"] == true { "ro" } else { "rw" };
                let sub_path = mount["subPath"].as_str().map(|path| format!(",path=\"{path}\"")).unwrap_or_default();
                format!("{} from {} ({mode}{sub_path})", value_text(&mount["mountPath"]), value_text(&mount["name"]))
            });
            page.lines("Mounts", &mounts.collect::<Vec<_>>());
        });
    }
}

fn write_state(page: &mut Page, title: &str, state: &Value) {
    let Some((kind, detail)) = state.as_object().and_then(|state| state.iter().next()) else {
        return;
    };

    let mut label = kind.clone();
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    page.field(title, label);

    for (name, field) in [
        ("  Reason", "reason"),
        ("  Message", "message"),
        ("  Exit Code", "exitCode"),
        ("  Started", "startedAt"),
        ("  Finished", "finishedAt"),
    ] {
        page.optional_field(name, &detail[field]);
    }
}

fn format_probe(probe: &Value) -> String {
    let number = |field: &str, default: u64| probe[field].as_u64().unwrap_or(default);
    let action = if probe["httpGet"].is_object() {
        let get = &probe["httpGet"];
        format!(
            "http-get {}://{}:{}{}",
            get["scheme"].as_str().unwrap_or("HTTP").to_lowercase(),
            value_text(&get["host"]),
            value_text(&get["port"]),
            value_text(&get["path"])
        )
    } else if probe["tcpSocket"].is_object() {
        format!("tcp-socket {}:{}", value_text(&probe["tcpSocket"]["host"]), value_text(&probe["tcpSocket"]["port"]))
    } else if probe["exec"].is_object() {
        format!("exec [{}]", items(&probe["exec"]["command"]).map(value_text).collect::<Vec<_>>().join(" "))
    } else {
        format!("grpc :{}", value_text(&probe["grpc"]["port"]))
    };

    format!(
        "{action} delay={}s timeout={}s period={}s #success={} #failure={}",
        number("initialDelaySeconds", 0),
        number("timeoutSeconds", 1),
        number("periodSeconds", 10),
        number("successThreshold", 1),
        number("failureThreshold", 3)
    )
}

fn format_env_var(variable: &Value) -> String {
    let from = &variable["valueFrom"];
    let value = match from.as_object().and_then(|from| from.iter().next()) {
        None => value_text(&variable["value"]),
        Some((kind, reference)) if kind == "fieldRef" => {
            format!("({})", value_text(&reference["fieldPath"]))
        }
        Some((kind, reference)) => {
            let kind = kind.trim_end_matches("KeyRef").trim_end_matches("Ref");
            format!("<set to {} of {kind} '{}'>", value_text(&reference["key"]), value_text(&reference["name"]))
        }
    };

    format!("{}: {value}", value_text(&variable["name"]))
}

/// Formats an `envFrom` entry.
fn format_env_source(source: &Value) -> String {
    let (kind, from) = match &source["configMapRef"] {
        Value::Null => ("Secret", &source["secretRef"]),
        from => ("ConfigMap", from),
    };
    let prefix = source["prefix"].as_str().filter(|prefix| !prefix.is_empty());
    let prefix = prefix.map(|prefix| format!(" with prefix '{prefix}'")).unwrap_or_default();
    let optional = if from["optional"] == true { ", optional" } else { "" };
    format!("{kind} {}{prefix}{optional}", value_text(&from["name"]))
}

fn volumes(page: &mut Page, volumes: &Value) {
    if items(volumes).next().is_none() {
        return page.field("Volumes", "");
    }
    page.section("Volumes", |page| {
        for volume in items(volumes).filter_map(Value::as_object) {
            let name = volume.get("name").map(value_text).unwrap_or_default();
            if let Some((kind, detail)) = volume.iter().find(|(key, _)| *key != "name") {
                page.field(&name, format!("{kind} {}", value_text(detail)).trim_end());
            }
        }
    });
}

fn format_toleration(toleration: &Value) -> String {
    let mut text = value_text(&toleration["key"]);
    if toleration["value"].is_string() {
        text = format!("{text}={}", value_text(&toleration["value"]));
    }
    if toleration["effect"].is_string() {
        text = format!("{text}:{}", value_text(&toleration["effect"]));
    }
    if toleration["operator"] == "Exists" {
        text = format!("{text} op=Exists");
    }

    match toleration["tolerationSeconds"].as_i64() {
        Some(seconds) => format!("{text} for {seconds}s"),
        None => text,
    }
}
