//! Audit events in upstream's format (`audit.k8s.io/v1 Event`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/audit/request.go`.

use super::objects;
use super::policy::AuditSettings;
use super::request_info::{ObjectRef, RequestInfo};
use crate::auth::UserInfo;
use bytes::Bytes;
use jiff::Timestamp;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use raftsman_config::audit_policy::{Level, Stage};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The details that are known when a request arrives.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: String,
    pub(super) settings: AuditSettings,
    pub(super) info: RequestInfo,
    pub(super) uri: String,
    pub(super) user_agent: String,
    pub(super) source_ips: Vec<IpAddr>,
    pub(super) content_type: String,
    pub(super) received: Timestamp,
}

/// The details that are collected while a request is handled.
#[derive(Debug, Clone, Default)]
pub(super) struct Collected {
    pub(super) impersonated: Option<UserInfo>,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) request_body: Option<Bytes>,
    pub(super) response: Option<ResponseInfo>,
}

#[derive(Debug, Clone)]
pub(super) struct ResponseInfo {
    pub(super) code: u16,
    /// Set if the body is not streamed and the event needs it.
    pub(super) body: Option<Bytes>,
    pub(super) content_type: String,
    pub(super) gzipped: bool,
    /// The panic message, if the handler panicked.
    pub(super) panic: Option<String>,
}

/// An event that is not serialized yet: that would delay the request too much.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) request: Arc<Request>,
    pub(super) collected: Collected,
    pub(super) stage: Stage,
    pub(super) time: Timestamp,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    kind: &'static str,
    api_version: &'static str,
    level: Level,
    #[serde(rename = "auditID")]
    audit_id: &'a str,
    stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: &'a str,
    verb: &'a str,
    #[serde(serialize_with = "user")]
    user: Option<&'a UserInfo>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "user")]
    impersonated_user: Option<&'a UserInfo>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "<[_]>::is_empty")]
    source_ips: &'a [IpAddr],
    #[serde(skip_serializing_if = "str::is_empty")]
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_object: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_object: Option<Value>,
    request_received_timestamp: String,
    stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: &'a BTreeMap<String, String>,
}

fn user<S: Serializer>(user: &Option<&UserInfo>, serializer: S) -> Result<S::Ok, S::Error> {
    user.map_or_else(|| json!({}), UserInfo::to_json).serialize(serializer)
}

impl Entry {
    /// A lower bound on the memory held, in bytes.
    pub(super) fn size(&self) -> usize {
        let response = self.collected.response.as_ref().and_then(|response| response.body.as_ref());
        self.request.uri.len() + self.collected.request_body.iter().chain(response).map(Bytes::len).sum::<usize>()
    }

    pub(super) fn to_json_line(&self) -> String {
        let Self { request, collected, stage, time } = self;
        let AuditSettings { level, omit_managed_fields, .. } = request.settings;

        let is_patch = request.info.verb == "patch";
        let mut object_ref = request.info.object.clone();
        let mut request_body = collected.request_body.as_ref().filter(|_| object_ref.is_some()).and_then(|body| {
            let is_needed = level >= Level::Request || !is_patch;
            is_needed.then(|| objects::decode(body, &request.content_type)).flatten()
        });
        if let (Some(reference), Some(request_body), false) = (&mut object_ref, &request_body, is_patch) {
            reference.fill_from(request_body);
        }

        let mut status = None;
        let mut response_object = None;
        if let Some(response) = &collected.response {
            let decode = if response.gzipped { objects::decode_gzipped } else { objects::decode };
            let body = response.body.as_ref().and_then(|body| decode(body, &response.content_type));
            status = Some(response.status(body.as_ref()));
            response_object = body.filter(|_| level == Level::RequestResponse && object_ref.is_some());
        } else if *stage == Stage::ResponseComplete {
            status = Some(json!({
                "metadata": {}, "status": "Success", "message": "Connection closed early", "code": 200,
            }));
        }

        if omit_managed_fields {
            request_body.iter_mut().chain(&mut response_object).for_each(objects::strip_managed_fields);
        }

        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level,
            audit_id: &request.id,
            stage: *stage,
            request_uri: &request.uri,
            verb: &request.info.verb,
            user: request.info.user.as_ref(),
            impersonated_user: collected.impersonated.as_ref(),
            source_ips: &request.source_ips,
            user_agent: &request.user_agent,
            object_ref,
            response_status: status,
            request_object: request_body.filter(|_| level >= Level::Request),
            response_object,
            request_received_timestamp: time::format_micros(request.received),
            stage_timestamp: time::format_micros(*time),
            annotations: &collected.annotations,
        };
        serde_json::to_string(&event).unwrap_or_default()
    }
}

impl ObjectRef {
    /// Fills empty fields from the object. Names in the path take precedence; a new object's name is only in the body.
    fn fill_from(&mut self, object: &Value) {
        for (value, field) in [
            (&mut self.namespace, "metadata.namespace"),
            (&mut self.name, "metadata.name"),
            (&mut self.uid, "metadata.uid"),
            (&mut self.resource_version, "metadata.resourceVersion"),
        ] {
            if value.is_empty() {
                object.text(field).clone_into(value);
            }
        }
    }
}

impl ResponseInfo {
    fn status(&self, body: Option<&Value>) -> Value {
        let mut status = json!({ "metadata": {}, "code": self.code });
        if let Some(panic_message) = &self.panic {
            let message = format!("APIServer panic'd: {panic_message}");
            status = json!({
                "metadata": {}, "status": "Failure", "message": message, "reason": "InternalError", "code": 500,
            });
        } else if let Some(body) = body.filter(|body| body.text("kind") == "Status") {
            for field in ["status", "message", "reason", "details"] {
                if body.has(field) {
                    status[field] = body.at(field).clone();
                }
            }
        }

        status
    }
}
