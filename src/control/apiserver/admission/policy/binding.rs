//! Admission policy bindings.

use super::super::matching::Matcher;
use raftsman_apimachinery::value::At;
use raftsman_state::Object;
use serde_json::Value;

pub(super) struct Binding {
    pub name: String,
    pub policy: String,
    /// `paramRef`; null if there is none.
    pub params: Value,
    pub matching: Option<Matcher>,
    pub denies: bool,
    pub warns: bool,
    pub audits: bool,
    /// `validationActions`.
    pub actions: Value,
}

impl Binding {
    pub fn parse(object: &Object, json: &Value) -> Self {
        let spec = json.at("spec");
        let has = |action: &str| spec.list("validationActions").iter().any(|item| item.as_str() == Some(action));
        Self {
            name: object.key.name().to_owned(),
            policy: spec.text("policyName").to_owned(),
            params: spec.at("paramRef").clone(),
            matching: spec.has("matchResources").then(|| Matcher::from_json(spec.at("matchResources"))),
            denies: has("Deny"),
            warns: has("Warn"),
            audits: has("Audit"),
            actions: spec.at("validationActions").clone(),
        }
    }
}
