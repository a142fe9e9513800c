//! `networking.k8s.io/v1 IngressClass`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/networking/ingressclass/strategy.go`
//! - defaults: `pkg/apis/networking/v1/defaults.go`
//! - validation: `pkg/apis/networking/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{path_segment, text as text_of};
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use k8s_openapi::api::networking::v1 as networking;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set_default};
use serde_json::{Value, json};

pub struct IngressClass;

/// Marks the class that is assigned to Ingresses without one.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
const MAX_CONTROLLER_LEN: usize = 250;

impl Kind for IngressClass {
    type Object = networking::IngressClass;

    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "IngressClass",
        plural: "ingressclasses",
        singular: "ingressclass",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Controller", "Controller that is responsible for handling this class"),
        text("Parameters", "A reference to a resource with additional parameters"),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        if object.has("spec.parameters") {
            set_default(object, "spec.parameters.scope", "Cluster");
        }
    }

    fn validate(object: &networking::IngressClass) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let controller = text_of(&spec.controller);
        let mut causes = Vec::new();
        if controller.len() > MAX_CONTROLLER_LEN {
            causes.push(Cause::too_long("spec.controller", MAX_CONTROLLER_LEN));
        }
        causes.extend(validate_domain_prefixed_path(controller, "spec.controller"));
        causes.extend(spec.parameters.iter().flat_map(|reference| validate_parameters(reference, "spec.parameters")));
        causes
    }

    fn validate_update(
        new: &networking::IngressClass,
        old: &networking::IngressClass,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let controller =
            |class: &networking::IngressClass| class.spec.as_ref().and_then(|spec| spec.controller.clone());
        immutable("spec.controller", &controller(new), &controller(old))
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let default = meta::annotation(object, DEFAULT_CLASS_ANNOTATION) == Some("true");
        let name = object.text("metadata.name");

        let reference = object.at("spec.parameters");
        let group = if reference.has("apiGroup") { format!(".{}", reference.text("apiGroup")) } else { String::new() };
        let parameters = match reference {
            Value::Null => String::new(),
            reference => format!("{}{group}/{}", reference.text("kind"), reference.text("name")),
        };

        vec![
            if default { format!("{name} (default)").into() } else { name.into() },
            object.text("spec.controller").into(),
            or_none(&parameters),
            columns::age(object, now),
        ]
    }
}

/// Validates a required `DOMAIN/PATH`.
pub(super) fn validate_domain_prefixed_path(text: &str, path: &str) -> Vec<Cause> {
    if text.is_empty() {
        return vec![Cause::required(path, "")];
    }

    let Some((host, rest)) = text.split_once('/').filter(|(host, rest)| !host.is_empty() && !rest.is_empty()) else {
        let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        return vec![Cause::invalid(path, text, detail)];
    };

    let mut causes = invalid_each(path, host, format::dns_subdomain(host));
    let is_path_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
    if !rest.bytes().all(is_path_byte) {
        let detail = "Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')";
        causes.push(Cause::invalid(path, rest, detail));
    }

    causes
}

fn validate_parameters(reference: &networking::IngressClassParametersReference, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(group) = &reference.api_group {
        causes.extend(invalid_each(&format!("{path}.apiGroup"), group, format::dns_subdomain(group)));
    }
    causes.extend(path_segment(&format!("{path}.kind"), &reference.kind));
    causes.extend(path_segment(&format!("{path}.name"), &reference.name));

    let at = format!("{path}.namespace");
    match (text_of(&reference.scope), &reference.namespace) {
        ("Namespace", None) => causes.push(Cause::required(at, "`parameters.scope` is set to 'Namespace'")),
        ("Namespace", Some(name)) => causes.extend(invalid_each(&at, name, format::dns_label(name))),
        ("Cluster", None) => {}
        ("Cluster", Some(_)) => causes.push(Cause::forbidden(at, "`parameters.scope` is set to 'Cluster'")),
        (other, _) => {
            causes.push(Cause::not_supported(format!("{path}.scope"), other, &["Cluster", "Namespace"]));
        }
    }

    causes
}
