//! Manifests that several workloads need.

use crate::steps::BUSYBOX;

/// A web server container that serves its host name, is ready within a second of serving, and supports graceful
/// termination.
pub(super) fn web_container() -> String {
    web_container_with("")
}

/// Like [`web_container`], but runs the shell commands `prelude` first.
pub(super) fn web_container_with(prelude: &str) -> String {
    format!(
        r#"{{name: c, image: {BUSYBOX}, ports: [{{containerPort: 8080}}],
         command: [sh, -c, "mkdir -p /www; hostname > /www/index.html; {prelude} exec httpd -f -p 8080 -h /www"],
         lifecycle: {{preStop: {{exec: {{command: [sleep, '2']}}}}}},
         readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1, failureThreshold: 2}}}}"#
    )
}
