//! Validation of probes and lifecycle hooks.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::template::nonnegative;
use k8s_openapi::api::core::v1::{Container, Probe};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Validates a container's probes and hooks. `grace` is the pod's termination grace period in seconds.
pub fn validate_all(container: &Container, path: &str, grace: Option<i64>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, probe) in [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ] {
        let Some(probe) = probe else { continue };
        let at = format!("{path}.{field}");
        causes.extend(validate(probe, &at));

        if field != "readinessProbe" && probe.success_threshold != Some(1) {
            let number = probe.success_threshold.unwrap_or(0);
            causes.push(Cause::invalid(format!("{at}.successThreshold"), number, "must be 1"));
        }
        if field == "readinessProbe" && probe.termination_grace_period_seconds.is_some() {
            let at = format!("{at}.terminationGracePeriodSeconds");
            let number = probe.termination_grace_period_seconds.unwrap_or(0);
            causes.push(Cause::invalid(at, number, "must not be set for readinessProbes"));
        }
    }

    let hooks = container.lifecycle.as_ref();
    for (field, hook) in [
        ("postStart", hooks.and_then(|hooks| hooks.post_start.as_ref())),
        ("preStop", hooks.and_then(|hooks| hooks.pre_stop.as_ref())),
    ] {
        let Some(hook) = hook else { continue };
        let at = format!("{path}.lifecycle.{field}");
        causes.extend(validate_handler(&json!(hook), &at));
        if let (Some(sleep), Some(grace)) = (&hook.sleep, grace)
            && !(0..=grace).contains(&sleep.seconds)
        {
            let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
            causes.push(Cause::invalid(format!("{at}.sleep"), sleep.seconds, detail));
        }
    }

    causes
}

/// Requires exactly one valid handler. Like upstream, validates the first in this order and forbids the rest.
fn validate_handler(handler: &Value, path: &str) -> Vec<Cause> {
    let mut kinds = ["exec", "httpGet", "tcpSocket", "grpc", "sleep"].into_iter().filter(|kind| handler.has(kind));
    let Some(kind) = kinds.next() else {
        return vec![Cause::required(path, "must specify a handler type")];
    };

    let action = handler.at(kind);
    let at = format!("{path}.{kind}");
    let mut causes = match kind {
        "exec" if action.list("command").is_empty() => vec![Cause::required(format!("{at}.command"), "")],
        "httpGet" => validate_http_get(action, &at),
        "tcpSocket" | "grpc" => validate_port(action.at("port"), &format!("{at}.port")),
        _ => Vec::new(),
    };

    let extra =
        kinds.map(|kind| Cause::forbidden(format!("{path}.{kind}"), "may not specify more than 1 handler type"));
    causes.extend(extra);
    causes
}

fn validate(probe: &Probe, path: &str) -> Vec<Cause> {
    let mut causes = validate_handler(&json!(probe), path);
    for (field, number) in [
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ] {
        causes.extend(nonnegative(&format!("{path}.{field}"), number));
    }

    if let Some(seconds) = probe.termination_grace_period_seconds
        && seconds <= 0
    {
        let at = format!("{path}.terminationGracePeriodSeconds");
        causes.push(Cause::invalid(at, seconds, "must be greater than 0"));
    }

    causes
}

fn validate_http_get(http: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if http.text("path").is_empty() {
        causes.push(Cause::required(format!("{path}.path"), ""));
    }
    causes.extend(validate_port(http.at("port"), &format!("{path}.port")));

    let scheme = http.text("scheme");
    if !scheme.is_empty() && !["HTTP", "HTTPS"].contains(&scheme) {
        causes.push(Cause::not_supported(format!("{path}.scheme"), scheme, &["HTTP", "HTTPS"]));
    }

    for header in http.list("httpHeaders") {
        let name = header.text("name");
        causes.extend(invalid_each(&format!("{path}.httpHeaders"), name, format::header_name(name)));
    }

    causes
}

fn validate_port(port: &Value, path: &str) -> Vec<Cause> {
    if let Some(name) = port.as_str() {
        return invalid_each(path, name, format::port_name(name));
    }
    let number = port.as_i64().and_then(|number| i32::try_from(number).ok()).unwrap_or(0);
    crate::kinds::check::port(path, number)
}
