//! The documents in OpenSearch.
//!
//! All fields are flat and fixed, so no label or log line can cause a mapping conflict. `message` is `text`,
//! `@timestamp` is `date_nanos`, and the other strings are `keyword`.

use crate::model::{Channel, ContainerSource, NamespaceRef, Source, StreamId, StreamInfo, UnixNanos, WorkloadRef};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A line, or several joined lines.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Document {
    /// RFC 3339 with nanoseconds.
    #[serde(rename = "@timestamp")]
    pub timestamp: String,
    /// Invalid UTF-8 is replaced with U+FFFD.
    pub message: String,
    pub channel: Channel,
    /// The offset of the first record.
    pub offset: u64,
    /// The offset of the last record, if there are several.
    pub last_offset: Option<u64>,
    /// The line continues in the next document of the same channel.
    #[serde(default)]
    pub partial: bool,
    #[serde(flatten)]
    pub stream: StreamFields,
}

impl Document {
    pub fn time(&self) -> Option<UnixNanos> {
        UnixNanos::try_from(self.timestamp.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok()
    }
}

/// The fields that all documents of a stream share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StreamFields {
    pub cluster_id: String,
    pub host: String,
    pub stream_key: String,
    /// `container`, `events` or `host`.
    pub source: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_default: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_count: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Each as `KEY=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload_kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload_name: Option<String>,
}

impl StreamFields {
    pub fn new(cluster_id: &str, info: &StreamInfo) -> Self {
        let (source, namespace) = match &info.source {
            Source::Container(container) => ("container", Some(&container.namespace)),
            Source::Events(namespace) => ("events", Some(namespace)),
            Source::Host => ("host", None),
        };
        let common = Self {
            cluster_id: cluster_id.to_owned(),
            host: info.id.host.to_string(),
            stream_key: info.id.key.to_string(),
            source: source.to_owned(),
            namespace: namespace.map(|namespace| namespace.name.clone()),
            namespace_uid: namespace.and_then(|namespace| namespace.uid.clone()),
            ..Self::default()
        };

        let Source::Container(container) = &info.source else { return common };
        Self {
            pod: Some(container.pod.clone()),
            pod_uid: Some(container.pod_uid.clone()),
            container: Some(container.container.clone()),
            is_default: Some(container.is_default),
            restart_count: Some(container.restart_count),
            image: Some(container.image.clone()),
            labels: container.labels.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            workload_kind: container.workload.as_ref().map(|workload| workload.kind.clone()),
            workload_name: container.workload.as_ref().map(|workload| workload.name.clone()),
            ..common
        }
    }

    /// `None` if a field is missing, which means that raftsman did not write the document.
    pub fn to_info(&self) -> Option<StreamInfo> {
        let namespace = || Some(NamespaceRef { name: self.namespace.clone()?, uid: self.namespace_uid.clone() });
        let labels = self.labels.iter().filter_map(|label| label.split_once('='));
        let workload = self.workload_kind.clone().zip(self.workload_name.clone());

        let source = match self.source.as_str() {
            "container" => Source::Container(Box::new(ContainerSource {
                namespace: namespace()?,
                pod: self.pod.clone()?,
                pod_uid: self.pod_uid.clone()?,
                container: self.container.clone()?,
                is_default: self.is_default?,
                restart_count: self.restart_count?,
                image: self.image.clone()?,
                labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                workload: workload.map(|(kind, name)| WorkloadRef { kind, name }),
            })),
            "events" => Source::Events(namespace()?),
            "host" => Source::Host,
            _ => return None,
        };

        let id = StreamId { host: self.host.as_str().into(), key: self.stream_key.as_str().into() };
        Some(StreamInfo { id, source })
    }
}

/// The `mappings` of an index.
pub(super) fn mappings() -> Value {
    let mut properties = serde_json::Map::new();
    let types: [(&str, &[&str]); 6] = [
        ("date_nanos", &["@timestamp"]),
        ("text", &["message"]),
        ("long", &["offset", "lastOffset", "restartCount"]),
        ("boolean", &["partial", "isDefault"]),
        ("keyword", &["clusterId", "host", "streamKey", "source", "channel", "level", "namespace", "namespaceUid"]),
        ("keyword", &["pod", "podUid", "container", "image", "labels", "workloadKind", "workloadName"]),
    ];

    for (kind, fields) in types {
        properties.extend(fields.iter().map(|field| ((*field).to_owned(), json!({ "type": kind }))));
    }
    json!({ "properties": properties })
}
