//! Dual-stack defaulting and validation: a Service's `ipFamilyPolicy` and `ipFamilies`.
//!
//! Mirrors Kubernetes' `pkg/registry/core/service/storage/alloc.go`.

use super::needs_cluster_ip;
use ipnet::IpNet;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use raftsman_config::PerFamily;
use serde_json::{Value, json};

const POLICY: &str = "spec.ipFamilyPolicy";
const FAMILIES: &str = "spec.ipFamilies";
const IPS: &str = "spec.clusterIPs";
const SINGLE_STACK: &str = "SingleStack";
const REQUIRE_DUAL_STACK: &str = "RequireDualStack";

/// The fields that determine a Service's IPs.
const IP_FIELDS: [&str; 4] = ["spec.clusterIP", IPS, FAMILIES, POLICY];

/// The cluster's IP families, primary first.
fn configured(ranges: &PerFamily<IpNet>) -> Vec<&'static str> {
    ranges.iter().map(|range| family_name(range.addr().is_ipv4())).collect()
}

fn family_name(is_ipv4: bool) -> &'static str {
    if is_ipv4 { "IPv4" } else { "IPv6" }
}

fn other_family(family: &str) -> &'static str {
    family_name(family != "IPv4")
}

fn strings(service: &Value, field: &str) -> Vec<String> {
    service.list(field).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Whether an update leaves all IP fields unchanged. The Service then keeps its IPs, even if the cluster's families
/// have changed.
pub(super) fn is_unchanged(old: &Value, service: &Value) -> bool {
    needs_cluster_ip(old)
        && old.has(POLICY)
        && old.has(IPS)
        && IP_FIELDS.iter().all(|field| old.at(field) == service.at(field))
        && has_manual_endpoints(old) == has_manual_endpoints(service)
}

/// Endpoints of a headless Service without a selector are managed externally, and may be of any family.
fn has_manual_endpoints(service: &Value) -> bool {
    service.text("spec.clusterIP") == "None" && service.map("spec.selector").is_none_or(serde_json::Map::is_empty)
}

/// Defaults `ipFamilyPolicy` and `ipFamilies`, and drops the secondary IP on a change to `SingleStack`.
///
/// # Errors
///
/// The fields are inconsistent, or the cluster lacks a requested family.
pub(super) fn init_ip_families(
    ranges: &PerFamily<IpNet>,
    old: Option<&Value>,
    service: &mut Value,
) -> Result<(), Vec<Cause>> {
    let configured = configured(ranges);
    let old = old.filter(|old| needs_cluster_ip(old));
    let is_manual = has_manual_endpoints(service);

    if service.text(POLICY).is_empty() {
        let policy = match old.map_or("", |old| old.text(POLICY)) {
            "" if is_manual => REQUIRE_DUAL_STACK,
            "" => SINGLE_STACK,
            before => before,
        };
        set(service, POLICY, policy);
    }

    let mut request = Request {
        policy: service.text(POLICY).to_owned(),
        ips: strings(service, IPS),
        families: strings(service, FAMILIES),
    };

    let mut causes = old.map(|old| request.release_secondary(old)).unwrap_or_default();
    causes.extend(request.check_single_stack());
    causes.extend(request.infer_families(&configured));
    if causes.is_empty() && !is_manual {
        causes = request.check_configured(&configured);
    }
    if !causes.is_empty() {
        return Err(causes);
    }

    let Request { policy, ips, mut families } = request;
    if families.is_empty() {
        families.extend(configured.first().map(|family| (*family).to_owned()));
    }
    if let [only] = families.as_slice()
        && policy != SINGLE_STACK
        && (is_manual || configured.len() > 1)
    {
        let second = other_family(only).to_owned();
        families.push(second);
    }

    set(service, FAMILIES, json!(families));
    if !ips.is_empty() {
        set(service, IPS, json!(ips));
    }

    Ok(())
}

/// The IPs and families that a write asks for.
struct Request {
    policy: String,
    ips: Vec<String>,
    families: Vec<String>,
}

impl Request {
    fn invalid_policy(&self, detail: String) -> Cause {
        Cause::invalid(POLICY, self.policy.as_str(), detail)
    }

    /// Only a change to `SingleStack` releases the secondary IP and family, and it does so without further edits.
    fn release_secondary(&mut self, old: &Value) -> Vec<Cause> {
        let mut released = Vec::new();

        for (values, path, noun) in [(&mut self.ips, IPS, "cluster IP"), (&mut self.families, FAMILIES, "IP family")] {
            let old_values = strings(old, path);

            if self.policy == SINGLE_STACK && *values == old_values {
                values.truncate(1);
            } else if self.policy != SINGLE_STACK && (1..old_values.len()).contains(&values.len()) {
                released.push(noun);
            }
        }

        let error = |noun| self.invalid_policy(format!("must be 'SingleStack' to release the secondary {noun}"));
        released.into_iter().map(error).collect()
    }

    fn check_single_stack(&self) -> Vec<Cause> {
        let mut causes = Vec::new();

        for (values, noun) in [(&self.ips, "cluster IPs"), (&self.families, "IP families")] {
            if self.policy == SINGLE_STACK && values.len() > 1 {
                let detail =
                    format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {noun} are specified");
                causes.push(self.invalid_policy(detail));
            }
        }

        causes
    }

    /// Adds the family of each IP that has none.
    fn infer_families(&mut self, configured: &[&str]) -> Vec<Cause> {
        let mut causes = Vec::new();
        let without_family = self.ips.iter().enumerate().skip(self.families.len());

        for (index, ip) in without_family.filter(|(_, ip)| *ip != "None") {
            let family = family_name(!ip.contains(':'));

            if configured.contains(&family) {
                self.families.push(family.to_owned());
            } else {
                let detail = format!("{family} is not configured on this cluster");
                causes.push(Cause::invalid(format!("{IPS}[{index}]"), json!(self.ips), detail));
            }
        }

        causes
    }

    fn check_configured(&self, configured: &[&str]) -> Vec<Cause> {
        let mut causes = Vec::new();
        if self.policy == REQUIRE_DUAL_STACK && configured.len() < 2 {
            causes.push(self.invalid_policy("this cluster is not configured for dual-stack services".to_owned()));
        }

        for (index, family) in self.families.iter().enumerate() {
            if !configured.contains(&family.as_str()) {
                let path = format!("{FAMILIES}[{index}]");
                causes.push(Cause::invalid(path, family.as_str(), "not configured on this cluster"));
            }
        }

        causes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(second: Option<&str>) -> PerFamily<IpNet> {
        PerFamily { first: "10.96.0.0/16".parse().unwrap(), second: second.map(|range| range.parse().unwrap()) }
    }

    fn describe_result(second: Option<&str>, old: Option<Value>, spec: Value) -> Result<String, String> {
        let mut service = json!({ "spec": spec });
        let old = old.map(|spec| json!({ "spec": spec }));
        init_ip_families(&ranges(second), old.as_ref(), &mut service)
            .map_err(|causes| format!("{}: {}", causes[0].field, causes[0].message))?;
        let list = |field: &str| strings(&service, field).join(",");
        Ok(format!("{} {} [{}]", service.text(POLICY), list(FAMILIES), list(IPS)))
    }

    const IPV6_RANGE: Option<&str> = Some("fd00:10:96::/112");

    #[test]
    fn defaults_and_validates_policy_and_families() {
        let selector = json!({ "app": "web" });
        for (spec, single, dual) in [
            (json!({}), "SingleStack IPv4 []", "SingleStack IPv4 []"),
            (json!({ "ipFamilyPolicy": "PreferDualStack" }), "PreferDualStack IPv4 []", "PreferDualStack IPv4,IPv6 []"),
            (
                json!({ "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"] }),
                "this cluster is not configured for dual-stack services",
                "RequireDualStack IPv6,IPv4 []",
            ),
            (
                json!({ "ipFamilies": ["IPv6"] }),
                "ipFamilies[0]: Invalid value: \"IPv6\": not conf",
                "SingleStack IPv6 []",
            ),
            (
                json!({ "clusterIP": "fd00:10:96::7", "clusterIPs": ["fd00:10:96::7"] }),
                "IPv6 is not configured on this cluster",
                "SingleStack IPv6 [fd00:10:96::7]",
            ),
            (json!({ "ipFamilies": ["IPv4", "IPv6"] }), "when multiple IP families", "when multiple IP families"),
            (
                json!({ "clusterIP": "None", "clusterIPs": ["None"] }),
                "RequireDualStack IPv4,IPv6 [None]",
                "RequireDualStack IPv4,IPv6 [None]",
            ),
            (
                json!({ "clusterIP": "None", "clusterIPs": ["None"], "selector": selector }),
                "SingleStack IPv4 [None]",
                "SingleStack IPv4 [None]",
            ),
        ] {
            for (second, expected) in [(None, single), (IPV6_RANGE, dual)] {
                let result = describe_result(second, None, spec.clone()).unwrap_or_else(|error| error);
                assert!(result.contains(expected), "{spec} with {second:?}: {result}");
            }
        }
    }

    #[test]
    fn policy_change_adds_and_removes_the_secondary_family() {
        let ips = |all: &[&str]| json!(all);
        let single = json!({ "ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv4"], "clusterIP": "10.96.0.7", "clusterIPs": ips(&["10.96.0.7"]) });

        let mut dual = single.clone();
        dual["ipFamilyPolicy"] = REQUIRE_DUAL_STACK.into();
        assert_eq!(
            describe_result(IPV6_RANGE, Some(single), dual.clone()).unwrap(),
            "RequireDualStack IPv4,IPv6 [10.96.0.7]"
        );

        dual["ipFamilies"] = json!(["IPv4", "IPv6"]);
        dual["clusterIPs"] = ips(&["10.96.0.7", "fd00:10:96::7"]);
        let mut downgraded = dual.clone();
        downgraded["ipFamilyPolicy"] = SINGLE_STACK.into();
        assert_eq!(
            describe_result(IPV6_RANGE, Some(dual.clone()), downgraded).unwrap(),
            "SingleStack IPv4 [10.96.0.7]"
        );

        let mut downgraded = dual.clone();
        downgraded["clusterIPs"] = ips(&["10.96.0.7"]);
        assert!(
            describe_result(IPV6_RANGE, Some(dual), downgraded)
                .unwrap_err()
                .contains("to release the secondary cluster IP")
        );
    }

    #[test]
    fn detects_unchanged_ip_fields() {
        let old = json!({ "spec": { "type": "ClusterIP", "ipFamilyPolicy": "PreferDualStack", "clusterIPs": ["10.96.0.7"] } });
        let mut new = old.clone();
        assert!(is_unchanged(&old, &new));
        set(&mut new, POLICY, REQUIRE_DUAL_STACK);
        assert!(!is_unchanged(&old, &new));
    }
}
