//! `networking.k8s.io/v1 ServiceCIDR`: the ranges from which Service IPs are allocated.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/networking/servicecidr/strategy.go`
//! - validation: `pkg/apis/networking/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::ALL_BUT_STATUS;
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::ip_format;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1 as networking;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

pub struct ServiceCidr;

const CIDRS_PATH: &str = "spec.cidrs";

impl Kind for ServiceCidr {
    type Object = networking::ServiceCIDR;

    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "ServiceCIDR",
        plural: "servicecidrs",
        singular: "servicecidr",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("CIDRs", "CIDRs defines the IP blocks in CIDR notation from which to assign service cluster IPs."),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &networking::ServiceCIDR) -> Vec<Cause> {
        let cidrs = cidrs(object);
        if cidrs.is_empty() {
            return vec![Cause::required(CIDRS_PATH, "at least one CIDR required")];
        }
        if cidrs.len() > 2 {
            return vec![Cause::invalid(CIDRS_PATH, json!(cidrs), "may only hold up to 2 values")];
        }

        let mut causes = Vec::new();
        for (index, text) in cidrs.iter().enumerate() {
            let mut errors = ip_format::cidr(text);
            if let Ok(cidr) = text.parse::<IpNet>()
                && errors.is_empty()
                && cidr.to_string() != *text
            {
                errors.push(format!("must be in canonical form (\"{cidr}\")"));
            }
            causes.extend(invalid_each(&format!("{CIDRS_PATH}[{index}]"), text, errors));
        }

        let parsed = cidrs.iter().filter_map(|text| text.parse::<IpNet>().ok());
        let families: Vec<bool> = parsed.map(|cidr| cidr.addr().is_ipv4()).collect();
        if matches!(families[..], [first, second] if first == second) {
            let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
            causes.push(Cause::invalid(CIDRS_PATH, json!(cidrs), detail));
        }

        causes
    }

    /// The only allowed change is adding a CIDR of the other IP family.
    fn validate_update(
        new: &networking::ServiceCIDR,
        old: &networking::ServiceCIDR,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let new = cidrs(new);
        let old = cidrs(old);
        let immutable = "field is immutable";

        if new.len() != old.len() && (old.len(), new.len()) != (1, 2) {
            return vec![Cause::invalid(CIDRS_PATH, json!(new), immutable)];
        }

        let pairs = new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old);
        pairs
            .map(|(index, (new, _))| Cause::invalid(format!("{CIDRS_PATH}[{index}]"), new.as_str(), immutable))
            .collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let cidrs: Vec<&str> = object.list(CIDRS_PATH).iter().filter_map(Value::as_str).collect();
        vec![columns::name(object), cidrs.join(",").into(), columns::age(object, now)]
    }
}

fn cidrs(object: &networking::ServiceCIDR) -> &[String] {
    object.spec.as_ref().and_then(|spec| spec.cidrs.as_deref()).unwrap_or_default()
}
