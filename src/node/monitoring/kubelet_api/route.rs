//! Maps a path to its endpoint and to the permissions that it requires. No I/O.
//!
//! Mirrors Kubernetes' `pkg/kubelet/server/server.go`.

use crate::metrics::MetricsPath;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Metrics(MetricsPath),
    Slis,
    Summary,
    Pods,
    Healthz,
    Configz,
    /// The path after `/logs`, still percent-encoded: empty, or starting with a slash.
    Logs(String),
    Unknown,
}

impl Route {
    /// Paths are neither decoded nor normalized, and permissions follow from the route. No spelling of a path can
    /// therefore reach one endpoint with the permission for another.
    pub(super) fn parse(path: &str) -> Self {
        if let Some(rest) = path.strip_prefix("/logs").filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            return Self::Logs(rest.to_owned());
        }
        match path.strip_suffix('/').unwrap_or(path) {
            "/metrics" => Self::Metrics(MetricsPath::Kubelet),
            "/metrics/cadvisor" => Self::Metrics(MetricsPath::Cadvisor),
            "/metrics/resource" => Self::Metrics(MetricsPath::Resource),
            "/metrics/probes" => Self::Metrics(MetricsPath::Probes),
            "/metrics/slis" => Self::Slis,
            "/stats/summary" => Self::Summary,
            "/pods" => Self::Pods,
            "/healthz" => Self::Healthz,
            "/configz" => Self::Configz,
            _ => Self::Unknown,
        }
    }

    /// The subresources of `nodes`, as in the kubelet's fine-grained authorization. `get` on any of them is enough.
    pub(super) fn subresources(&self) -> &'static [&'static str] {
        match self {
            Self::Metrics(_) | Self::Slis => &["metrics"],
            Self::Summary => &["stats"],
            Self::Logs(_) => &["log"],
            Self::Pods => &["pods", "proxy"],
            Self::Healthz => &["healthz", "proxy"],
            Self::Configz => &["configz", "proxy"],
            Self::Unknown => &["proxy"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_requires_the_kubelets_subresources() {
        for (path, expected) in [
            ("/metrics", "metrics"),
            ("/metrics/cadvisor", "metrics"),
            ("/metrics/slis", "metrics"),
            ("/stats/summary/", "stats"),
            ("/logs", "log"),
            ("/logs/../pods", "log"),
            ("/pods/", "pods,proxy"),
            ("/healthz", "healthz,proxy"),
            ("/configz", "configz,proxy"),
        ] {
            assert_eq!(Route::parse(path).subresources().join(","), expected, "{path}");
        }
    }

    #[test]
    fn other_spellings_reach_no_endpoint() {
        for path in ["/metrics/../pods", "//pods", "/%70ods", "/logsx", "/metricsx", "/exec/default/p/c", "/", "*"] {
            assert_eq!(Route::parse(path), Route::Unknown, "{path}");
        }
    }
}
