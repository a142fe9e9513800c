//! `networking.k8s.io/v1 IPAddress`: an address allocated to a Service.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/networking/ipaddress/strategy.go`
//! - validation: `pkg/apis/networking/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use crate::kinds::{check, ip_format};
use k8s_openapi::api::networking::v1 as networking;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub struct IpAddress;

impl Kind for IpAddress {
    type Object = networking::IPAddress;

    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "IPAddress",
        plural: "ipaddresses",
        singular: "ipaddress",
        short_names: &["ip"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    };

    const COLUMNS: &'static [Column] =
        &[NAME, text("ParentRef", "ParentRef references the resource that an IPAddress is attached to."), AGE];

    const SELECTABLE: &'static [&'static str] = &[];

    fn validate(object: &networking::IPAddress) -> Vec<Cause> {
        let parent = &object.spec.parent_ref;
        let mut causes = check::path_segment("spec.parentRef.resource", &parent.resource);
        causes.extend(check::path_segment("spec.parentRef.name", &parent.name));
        if let Some(group) = parent.group.as_deref().filter(|group| !group.is_empty()) {
            causes.extend(check::subdomain("spec.parentRef.group", group));
        }
        if let Some(namespace) = parent.namespace.as_deref().filter(|namespace| !namespace.is_empty()) {
            causes.extend(check::path_segment("spec.parentRef.namespace", namespace));
        }

        // A name that is no address at all is reported with the rest of the metadata.
        if let Some(name) = object.metadata.name.as_deref().filter(|name| format::ip(name).is_empty()) {
            causes.extend(invalid_each("metadata.name", name, ip_format::canonical(name)));
        }

        causes
    }

    fn validate_update(new: &networking::IPAddress, old: &networking::IPAddress, _: Option<Subresource>) -> Vec<Cause> {
        immutable("spec.parentRef", &new.spec.parent_ref, &old.spec.parent_ref)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let parent = object.at("spec.parentRef");
        let resource = match parent.text("group") {
            "" => parent.text("resource").to_owned(),
            group => format!("{}.{group}", parent.text("resource")),
        };
        let parts = [resource.as_str(), parent.text("namespace"), parent.text("name")];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        vec![columns::name(object), or_none(&parts.join("/")), columns::age(object, now)]
    }
}
