//! The APIService object, which names the server for a group and version.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_state::Object;
use serde_json::Value;

/// An `apiregistration.k8s.io/v1 APIService` that is backed by a Service.
#[derive(Debug, Clone)]
pub(crate) struct ApiService {
    /// For example, `v1beta1.metrics.k8s.io`.
    pub name: String,
    pub group: String,
    pub version: String,
    pub group_priority: i64,
    pub version_priority: i64,
    /// The namespace of the service.
    pub namespace: String,
    /// The service's name.
    pub service: String,
    pub port: u16,
    /// The CA bundle (PEM); `None` with `insecureSkipTLSVerify`.
    pub ca_bundle: Option<Vec<u8>>,
    /// Whether the `Available` condition is true.
    pub is_available: bool,
}

impl ApiService {
    /// [`Self::parse`], once for each revision. Every group version of a CRD has an APIService, so there can be many.
    pub fn of(object: &Object) -> Option<Self> {
        object.summary(|json| Self::parse(object, &serde_json::from_slice(json).unwrap_or_default())).clone()
    }

    /// `None` for an APIService without a Service: its group is served locally.
    pub fn parse(object: &Object, json: &Value) -> Option<Self> {
        let spec = json.at("spec");
        let service = spec.at("service");
        if service.is_null() {
            return None;
        }

        let ca_bundle =
            (!spec.flag("insecureSkipTLSVerify")).then(|| STANDARD.decode(spec.text("caBundle")).unwrap_or_default());
        let is_available = meta::condition(json, "Available").is_some_and(|current| current.text("status") == "True");

        Some(Self {
            name: object.key.name().to_owned(),
            group: spec.text("group").to_owned(),
            version: spec.text("version").to_owned(),
            group_priority: spec.int("groupPriorityMinimum").unwrap_or(0),
            version_priority: spec.int("versionPriority").unwrap_or(0),
            namespace: service.text("namespace").to_owned(),
            service: service.text("name").to_owned(),
            port: service.int("port").and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
            ca_bundle,
            is_available,
        })
    }
}
