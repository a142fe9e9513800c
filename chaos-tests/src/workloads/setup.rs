//! Manifests that several workloads need.

use crate::steps::BUSYBOX;

/// A web server's container that says its name, is ready a second after it serves, and ends when told to.
pub(super) fn web() -> String {
    web_beside("")
}

/// The same, which runs a line of a shell first.
pub(super) fn web_beside(first: &str) -> String {
    format!(
        r#"{{name: c, image: {BUSYBOX}, ports: [{{containerPort: 8080}}],
         command: [sh, -c, "mkdir -p /www; hostname > /www/index.html; {first} exec httpd -f -p 8080 -h /www"],
         lifecycle: {{preStop: {{exec: {{command: [sleep, '2']}}}}}},
         readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1, failureThreshold: 2}}}}"#
    )
}
