//! Validates Gateways and their listeners, and computes their status.

use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::gateway_api::{GROUP, Gateway, GatewayAddress, Listener, RouteNamespaces};
use crate::plan::grants::may_refer;
use crate::plan::hosts::HostPattern;
use crate::plan::status::{Address, Condition, StatusChange, conditions};
use crate::plan::table::TableBuilder;
use raftsman_apimachinery::selector::Selector;
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

/// API path of the Gateway API group.
pub const API: &str = "/apis/gateway.networking.k8s.io/v1";

/// A condition's reason and message.
pub type Problem = (&'static str, String);

/// A listener with its validation results.
#[derive(Debug)]
pub struct ListenerState<'a> {
    pub listener: &'a Listener,
    pub host: HostPattern,
    /// Whether the listener can be served at all.
    accepted: Result<(), Problem>,
    /// The listener requires client certificates.
    validates_clients: bool,
    /// The Gateway's requested addresses are available.
    has_addresses: bool,
    /// An earlier listener has the same port and hostname.
    conflict: bool,
    /// The listener's certificates.
    resolved: Result<Vec<Arc<CertifiedKey>>, Problem>,
    /// `allowedRoutes.kinds` lists an unsupported route kind.
    has_unsupported_kinds: bool,
    allows_http_routes: bool,
    pub attached_routes: usize,
}

impl ListenerState<'_> {
    pub fn is_served(&self) -> bool {
        self.is_valid() && self.has_addresses
    }

    /// Whether the listener's hosts are withheld from the Gateway's less specific listeners.
    pub fn reserves_hosts(&self) -> bool {
        self.is_served() || self.validates_clients
    }

    fn is_valid(&self) -> bool {
        self.accepted.is_ok() && !self.conflict && self.resolved.is_ok()
    }
}

/// A Gateway served by this proxy.
#[derive(Debug)]
pub struct GatewayState<'a> {
    pub name: &'a NamespacedName,
    pub gateway: &'a Gateway,
    pub listeners: Vec<ListenerState<'a>>,
    /// Why `spec.addresses` cannot be honoured. The Gateway is then not served: the proxy's address may be more public
    /// than the requested one.
    address_problem: Option<Problem>,
}

/// Returns the Gateways of this controller's classes, oldest first. `addresses` are the proxy's.
pub fn find<'a>(cache: &'a ObjectCache, settings: &Settings, addresses: &[Address]) -> Vec<GatewayState<'a>> {
    let is_ours = |gateway: &Gateway| {
        let class = cache.gateway_classes.get(&NamespacedName::new("", &gateway.spec.gateway_class_name));
        class.is_some_and(|class| class.spec.controller_name == settings.gateway_controller)
    };
    let mut found: Vec<_> =
        cache.gateways.iter().filter(|(name, gateway)| is_ours(gateway) && !cache.is_template(name)).collect();
    found.sort_by_key(|(name, gateway)| (created(&gateway.metadata), *name));
    let inspect_gateway = |(name, gateway): (&'a NamespacedName, &'a Arc<Gateway>)| {
        let address_problem = gateway.spec.addresses.iter().find_map(|spec| check_address(spec, addresses).err());
        let mut listeners: Vec<ListenerState<'a>> = Vec::new();
        for listener in &gateway.spec.listeners {
            let mut found = inspect_listener(cache, settings, name, &gateway.spec.tls, listener);
            found.has_addresses = address_problem.is_none();
            found.conflict =
                listeners.iter().any(|other| other.listener.port == listener.port && other.host == found.host);
            listeners.push(found);
        }
        GatewayState { name, gateway, listeners, address_problem }
    };
    found.into_iter().map(inspect_gateway).collect()
}

/// All Gateways share the addresses of the proxy's Service.
fn check_address(spec: &GatewayAddress, addresses: &[Address]) -> Result<(), Problem> {
    let GatewayAddress { kind, value } = spec;
    let kind = kind.as_deref().unwrap_or("IPAddress");
    if !matches!(kind, "IPAddress" | "Hostname") {
        return Err((
            "UnsupportedAddress",
            format!("spec.addresses: type {kind} is not supported; use IPAddress or Hostname"),
        ));
    }
    let matches = |address: &Address| match address {
        Address::Ip(ip) => kind == "IPAddress" && (value.is_empty() || ip.parse::<IpAddr>() == value.parse()),
        Address::Hostname(name) => kind == "Hostname" && (value.is_empty() || name.eq_ignore_ascii_case(value)),
    };
    if addresses.iter().any(matches) {
        return Ok(());
    }
    let message = format!(
        "spec.addresses: the proxy's Service, whose addresses all Gateways share, has no {kind} {value:?}; give it that address, or \
         remove the entry"
    );
    Err((if value.is_empty() { "AddressNotAssigned" } else { "AddressNotUsable" }, message))
}

/// Whether a listener requires client certificates. `tls` is the Gateway's `spec.tls`, in which a per-port entry
/// overrides the default.
fn validates_clients(tls: &Value, listener: &Listener) -> bool {
    let frontend = &tls["frontend"];
    let for_port = frontend["perPort"].as_array().into_iter().flatten().find(|entry| entry["port"] == listener.port);
    let config = for_port.map_or(&frontend["default"], |entry| &entry["tls"]);
    // An unrecognized structure fails closed.
    let has_content = |config: &Value| !config.is_null() && *config != json!({});
    let unknown = frontend.as_object().is_some_and(|all| all.keys().any(|key| key != "default" && key != "perPort"));
    let on_listener = listener.tls.as_ref().is_some_and(|tls| tls.frontend_validation.is_some());
    listener.protocol == "HTTPS" && (has_content(config) || unknown || on_listener)
}

fn inspect_listener<'a>(
    cache: &ObjectCache,
    settings: &Settings,
    gateway: &NamespacedName,
    tls: &Value,
    listener: &'a Listener,
) -> ListenerState<'a> {
    let validates_clients = validates_clients(tls, listener);
    let ports = match listener.protocol.as_str() {
        "HTTP" => Some(&settings.http_ports),
        "HTTPS" => Some(&settings.https_ports),
        _ => None,
    };
    let accepted = match ports {
        None => {
            Err(("UnsupportedProtocol", format!("protocol {} is not supported; use HTTP or HTTPS", listener.protocol)))
        }
        Some(ports) if !ports.contains(&listener.port) => {
            let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
            let message = format!("the proxy serves {} only on port {}", listener.protocol, ports.join(" or "));
            Err(("PortUnavailable", message))
        }
        Some(_) if validates_clients => Err((
            "UnsupportedValue",
            "validation of client certificates (spec.tls.frontend) is not supported, so this listener is not served"
                .to_owned(),
        )),
        Some(_) => Ok(()),
    };
    let kinds = listener.allowed_routes.as_ref().map(|allowed| allowed.kinds.as_slice()).unwrap_or_default();
    let is_http = |kind: &crate::plan::gateway_api::RouteKind| {
        kind.kind == "HTTPRoute" && kind.group.as_deref().is_none_or(|group| group == GROUP)
    };
    ListenerState {
        listener,
        host: HostPattern::parse(listener.hostname.as_deref().unwrap_or_default()),
        accepted,
        validates_clients,
        has_addresses: true,
        conflict: false,
        resolved: if listener.protocol == "HTTPS" { certificates(cache, gateway, listener) } else { Ok(Vec::new()) },
        has_unsupported_kinds: !kinds.iter().all(is_http),
        allows_http_routes: kinds.is_empty() || kinds.iter().any(is_http),
        attached_routes: 0,
    }
}

fn certificates(
    cache: &ObjectCache,
    gateway: &NamespacedName,
    listener: &Listener,
) -> Result<Vec<Arc<CertifiedKey>>, Problem> {
    let invalid = |message: String| ("InvalidCertificateRef", message);
    let Some(tls) = &listener.tls else { return Err(invalid("tls.certificateRefs is empty".to_owned())) };
    if tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") {
        return Err(invalid("tls.mode must be Terminate".to_owned()));
    }
    let mut keys = Vec::new();
    for reference in &tls.certificate_refs {
        let secret = NamespacedName::new(reference.namespace.as_deref().unwrap_or(&gateway.namespace), &reference.name);
        if reference.kind.as_deref().is_some_and(|kind| kind != "Secret")
            || reference.group.as_deref().is_some_and(|group| !group.is_empty())
        {
            return Err(invalid(format!("{secret} is not a Secret")));
        }
        if !may_refer(cache, "Gateway", &gateway.namespace, "Secret", &secret) {
            return Err(("RefNotPermitted", format!("no ReferenceGrant permits the reference to Secret {secret}")));
        }
        match cache.certificates.get(&secret).map(Arc::as_ref) {
            Some(Ok(key)) => keys.push(Arc::clone(key)),
            Some(Err(error)) => return Err(invalid(format!("Secret {secret}: {error}"))),
            None => return Err(invalid(format!("Secret {secret} of type kubernetes.io/tls not found"))),
        }
    }
    if keys.is_empty() { Err(invalid("tls.certificateRefs is empty".to_owned())) } else { Ok(keys) }
}

impl GatewayState<'_> {
    /// Adds listeners and certificates to the table. `index` identifies this Gateway in it.
    pub fn plan(&self, index: usize, draft: &mut TableBuilder) {
        // The hosts of a listener that requires client certificates must not fall through to a wildcard listener.
        for found in self.listeners.iter().filter(|found| found.reserves_hosts()) {
            draft.isolate_listener(found.listener.port, &found.host, index);
            for key in found.resolved.iter().flatten().filter(|_| found.is_served()) {
                draft.add_certificate(found.listener.port, &found.host, key);
            }
        }
    }

    /// Whether routes of a namespace may use a listener.
    pub fn allows_namespace(&self, cache: &ObjectCache, found: &ListenerState<'_>, namespace: &str) -> bool {
        let allowed = found.listener.allowed_routes.as_ref().and_then(|allowed| allowed.namespaces.clone());
        let RouteNamespaces { from, selector } = allowed.unwrap_or_default();
        found.allows_http_routes
            && match from.as_deref() {
                Some("All") => true,
                Some("Selector") => {
                    let selector = selector.and_then(|selector| Selector::from_label_selector(&selector).ok());
                    let labels =
                        cache.namespaces.get(&NamespacedName::new("", namespace)).map(|found| &found.metadata.labels);
                    let label = |key: &str| labels?.as_ref()?.get(key).map(String::as_str);
                    selector.is_some_and(|selector| selector.matches(label))
                }
                Some("None") => false,
                _ => namespace == self.name.namespace,
            }
    }

    /// The fields that are accepted and have no effect.
    fn ignored_fields(&self) -> Vec<String> {
        let spec = &self.gateway.spec;
        let mut fields: Vec<String> = spec.other.keys().map(|field| format!("spec.{field}")).collect();
        fields.extend(spec.tls.get("backend").map(|_| "spec.tls.backend".to_owned()));
        let with_options =
            spec.listeners.iter().filter(|listener| listener.tls.as_ref().is_some_and(|tls| !tls.options.is_empty()));
        fields.extend(with_options.map(|listener| format!("tls.options of listener {}", listener.name)));
        fields
    }

    pub fn status(&self, addresses: &[Address], now: jiff::Timestamp) -> StatusChange {
        let generation = self.gateway.metadata.generation;
        let old = &self.gateway.status;
        let all_valid = self.listeners.iter().all(ListenerState::is_valid);
        let none_valid = !self.listeners.iter().any(ListenerState::is_valid);
        let programmed = match &self.address_problem {
            Some(("UnsupportedAddress", message)) => Condition::new_false("Programmed", "Invalid", message.clone()),
            Some((reason, message)) => Condition::new_false("Programmed", reason, message.clone()),
            None if none_valid => {
                Condition::new_false("Programmed", "Invalid", "no listener is served: see status.listeners")
            }
            None if addresses.is_empty() => {
                Condition::new_false("Programmed", "AddressNotAssigned", "the proxy's Service has no address yet")
            }
            None => Condition::new_true("Programmed", "Programmed"),
        };
        let accepted = match &self.address_problem {
            Some((reason @ "UnsupportedAddress", message)) => Condition::new_false("Accepted", reason, message.clone()),
            _ => Condition::new_true("Accepted", if all_valid { "Accepted" } else { "ListenersNotValid" })
                .ignoring(&self.ignored_fields()),
        };
        let addresses = if self.address_problem.is_some() { &[] } else { addresses };
        let listeners: Vec<Value> = self.listeners.iter().map(|found| found.status(old, generation, now)).collect();
        let addresses = addresses.iter().map(|address| match address {
            Address::Ip(ip) => json!({ "type": "IPAddress", "value": ip }),
            Address::Hostname(name) => json!({ "type": "Hostname", "value": name }),
        });
        StatusChange {
            api: API,
            plural: "gateways",
            name: self.name.clone(),
            resource_version: self.gateway.metadata.resource_version.clone(),
            status: json!({
                "addresses": addresses.collect::<Vec<_>>(),
                "conditions": conditions(&old["conditions"], &[accepted, programmed], generation, now),
                "listeners": listeners,
            }),
        }
    }
}

impl ListenerState<'_> {
    fn status(&self, gateway: &Value, generation: Option<i64>, now: jiff::Timestamp) -> Value {
        let no = |kind: &'static str, (reason, message): &Problem| Condition::new_false(kind, reason, message.clone());
        let accepted = match &self.accepted {
            Ok(()) => Condition::new_true("Accepted", "Accepted"),
            Err(problem) => no("Accepted", problem),
        };
        let conflicted = match self.conflict {
            true => Condition {
                message: "an earlier listener has the same port and hostname".to_owned(),
                ..Condition::new_true("Conflicted", "HostnameConflict")
            },
            false => Condition::new_false("Conflicted", "NoConflicts", ""),
        };
        let resolved = match &self.resolved {
            Err(problem) => no("ResolvedRefs", problem),
            Ok(_) if self.has_unsupported_kinds => {
                Condition::new_false("ResolvedRefs", "InvalidRouteKinds", "only HTTPRoute is supported")
            }
            Ok(_) => Condition::new_true("ResolvedRefs", "ResolvedRefs"),
        };
        let programmed = match self.is_served() {
            true => Condition::new_true("Programmed", "Programmed"),
            false => Condition::new_false("Programmed", "Invalid", "see the other conditions"),
        };
        let kinds = if self.allows_http_routes { json!([{ "group": GROUP, "kind": "HTTPRoute" }]) } else { json!([]) };
        let mut before = gateway["listeners"].as_array().into_iter().flatten();
        let before = before.find(|old| old["name"] == self.listener.name.as_str()).map(|old| &old["conditions"]);
        let all = [accepted, conflicted, resolved, programmed];
        json!({
            "name": self.listener.name,
            "supportedKinds": kinds,
            "attachedRoutes": self.attached_routes,
            "conditions": conditions(before.unwrap_or(&Value::Null), &all, generation, now),
        })
    }
}
