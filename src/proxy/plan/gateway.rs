//! Gateways: their listeners, and what their status says.

use crate::plan::gateway_api::{GROUP, Gateway, GatewayAddress, Listener, RouteNamespaces};
use crate::plan::grants::may_refer;
use crate::plan::hosts::HostPattern;
use crate::plan::status::{Address, Condition, StatusChange, conditions};
use crate::plan::table::Draft;
use crate::plan::world::{Name, Settings, World, created};
use raftsman_api::selector::Selector;
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

/// Where the API serves these objects.
pub const API: &str = "/apis/gateway.networking.k8s.io/v1";

/// A condition's reason and message.
pub type Problem = (&'static str, String);

/// A listener as it was found.
#[derive(Debug)]
pub struct FoundListener<'a> {
    /// Itself.
    pub listener: &'a Listener,
    /// For these hosts.
    pub host: HostPattern,
    /// Whether it can be served at all.
    accepted: Result<(), Problem>,
    /// It asks for client certificates.
    validates_clients: bool,
    /// Its Gateway has the addresses that it asks for.
    has_addresses: bool,
    /// An earlier one has the same port and hosts.
    conflict: bool,
    /// Its certificates.
    resolved: Result<Vec<Arc<CertifiedKey>>, Problem>,
    /// Kinds of routes that it asks for and that there are not here.
    other_kinds: bool,
    /// HTTPRoutes may use it.
    http_routes: bool,
    /// Routes that use it.
    pub attached: usize,
}

impl FoundListener<'_> {
    /// Requests come by it.
    pub fn is_served(&self) -> bool {
        self.is_valid() && self.has_addresses
    }

    /// Its hosts are taken from the Gateway's less specific listeners.
    pub fn holds_its_hosts(&self) -> bool {
        self.is_served() || self.validates_clients
    }

    fn is_valid(&self) -> bool {
        self.accepted.is_ok() && !self.conflict && self.resolved.is_ok()
    }
}

/// A Gateway of this proxy.
#[derive(Debug)]
pub struct FoundGateway<'a> {
    /// Its name.
    pub name: &'a Name,
    /// Itself.
    pub gateway: &'a Gateway,
    /// Its listeners.
    pub listeners: Vec<FoundListener<'a>>,
    /// Why `spec.addresses` cannot be honoured. It is then not served: the proxy's address may be more public than the one it wants.
    address_problem: Option<Problem>,
}

/// Those of this proxy's classes, the oldest first. `addresses` are the proxy's.
pub fn find<'a>(world: &'a World, settings: &Settings, addresses: &[Address]) -> Vec<FoundGateway<'a>> {
    let is_ours = |gateway: &Gateway| {
        let class = world.gateway_classes.get(&Name::new("", &gateway.spec.gateway_class_name));
        class.is_some_and(|class| class.spec.controller_name == settings.gateway_controller)
    };
    let mut found: Vec<_> = world.gateways.iter().filter(|(_, gateway)| is_ours(gateway)).collect();
    found.sort_by_key(|(name, gateway)| (created(&gateway.metadata), *name));
    let whole = |(name, gateway): (&'a Name, &'a Arc<Gateway>)| {
        let address_problem = gateway.spec.addresses.iter().find_map(|wanted| check_address(wanted, addresses).err());
        let mut listeners: Vec<FoundListener<'a>> = Vec::new();
        for listener in &gateway.spec.listeners {
            let mut found = inspect(world, settings, name, &gateway.spec.tls, listener);
            found.has_addresses = address_problem.is_none();
            found.conflict =
                listeners.iter().any(|other| other.listener.port == listener.port && other.host == found.host);
            listeners.push(found);
        }
        FoundGateway { name, gateway, listeners, address_problem }
    };
    found.into_iter().map(whole).collect()
}

/// All Gateways share the addresses of the proxy's Service.
fn check_address(wanted: &GatewayAddress, addresses: &[Address]) -> Result<(), Problem> {
    let GatewayAddress { kind, value } = wanted;
    let kind = kind.as_deref().unwrap_or("IPAddress");
    if !matches!(kind, "IPAddress" | "Hostname") {
        return Err((
            "UnsupportedAddress",
            format!("spec.addresses: type {kind} is not supported; use IPAddress or Hostname"),
        ));
    }
    let fits = |address: &Address| match address {
        Address::Ip(ip) => kind == "IPAddress" && (value.is_empty() || ip.parse::<IpAddr>() == value.parse()),
        Address::Hostname(name) => kind == "Hostname" && (value.is_empty() || name.eq_ignore_ascii_case(value)),
    };
    if addresses.iter().any(fits) {
        return Ok(());
    }
    let message = format!(
        "spec.addresses: the proxy's Service, whose addresses all Gateways share, has no {kind} {value:?}; give it that address, or \
         remove the entry"
    );
    Err((if value.is_empty() { "AddressNotAssigned" } else { "AddressNotUsable" }, message))
}

/// Whether a listener asks for client certificates. `tls` is its Gateway's, where an entry for the port overrides the default.
fn validates_clients(tls: &Value, listener: &Listener) -> bool {
    let frontend = &tls["frontend"];
    let for_port = frontend["perPort"].as_array().into_iter().flatten().find(|entry| entry["port"] == listener.port);
    let config = for_port.map_or(&frontend["default"], |entry| &entry["tls"]);
    // Any other shape is not understood, and fails closed.
    let has_content = |config: &Value| !config.is_null() && *config != json!({});
    let unknown = frontend.as_object().is_some_and(|all| all.keys().any(|key| key != "default" && key != "perPort"));
    let on_listener = listener.tls.as_ref().is_some_and(|tls| tls.frontend_validation.is_some());
    listener.protocol == "HTTPS" && (has_content(config) || unknown || on_listener)
}

fn inspect<'a>(
    world: &World,
    settings: &Settings,
    gateway: &Name,
    tls: &Value,
    listener: &'a Listener,
) -> FoundListener<'a> {
    let validates_clients = validates_clients(tls, listener);
    let ports = match listener.protocol.as_str() {
        "HTTP" => Some(&settings.plain),
        "HTTPS" => Some(&settings.tls),
        _ => None,
    };
    let accepted = match ports {
        None => Err(("UnsupportedProtocol", format!("{} is not served here: HTTP and HTTPS are", listener.protocol))),
        Some(ports) if !ports.contains(&listener.port) => {
            let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
            let message = format!("for {} there is port {} here", listener.protocol, ports.join(" or "));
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
    FoundListener {
        listener,
        host: HostPattern::parse(listener.hostname.as_deref().unwrap_or_default()),
        accepted,
        validates_clients,
        has_addresses: true,
        conflict: false,
        resolved: if listener.protocol == "HTTPS" { certificates(world, gateway, listener) } else { Ok(Vec::new()) },
        other_kinds: !kinds.iter().all(is_http),
        http_routes: kinds.is_empty() || kinds.iter().any(is_http),
        attached: 0,
    }
}

fn certificates(world: &World, gateway: &Name, listener: &Listener) -> Result<Vec<Arc<CertifiedKey>>, Problem> {
    let invalid = |message: String| ("InvalidCertificateRef", message);
    let Some(tls) = &listener.tls else { return Err(invalid("tls names no certificate".to_owned())) };
    if tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") {
        return Err(invalid("tls.mode: TLS ends at this proxy, so it must be Terminate".to_owned()));
    }
    let mut keys = Vec::new();
    for reference in &tls.certificate_refs {
        let secret = Name::new(reference.namespace.as_deref().unwrap_or(&gateway.namespace), &reference.name);
        if reference.kind.as_deref().is_some_and(|kind| kind != "Secret")
            || reference.group.as_deref().is_some_and(|group| !group.is_empty())
        {
            return Err(invalid(format!("{secret} is no Secret")));
        }
        if !may_refer(world, "Gateway", &gateway.namespace, "Secret", &secret) {
            return Err(("RefNotPermitted", format!("no ReferenceGrant there allows Secret {secret}")));
        }
        match world.certificates.get(&secret).map(Arc::as_ref) {
            Some(Ok(key)) => keys.push(Arc::clone(key)),
            Some(Err(why)) => return Err(invalid(format!("Secret {secret}: {why}"))),
            None => return Err(invalid(format!("there is no Secret {secret} of type kubernetes.io/tls"))),
        }
    }
    if keys.is_empty() { Err(invalid("tls names no certificate".to_owned())) } else { Ok(keys) }
}

impl FoundGateway<'_> {
    /// Listeners and certificates go into the table; `index` is this Gateway's number there.
    pub fn plan(&self, index: usize, draft: &mut Draft) {
        // The hosts of a listener that wants client certificates must not fall through to a wildcard listener.
        for found in self.listeners.iter().filter(|found| found.holds_its_hosts()) {
            draft.close(found.listener.port, &found.host, index);
            for key in found.resolved.iter().flatten().filter(|_| found.is_served()) {
                draft.certificate(found.listener.port, &found.host, key);
            }
        }
    }

    /// Whether routes of a namespace may use a listener.
    pub fn admits(&self, world: &World, found: &FoundListener<'_>, namespace: &str) -> bool {
        let allowed = found.listener.allowed_routes.as_ref().and_then(|allowed| allowed.namespaces.clone());
        let RouteNamespaces { from, selector } = allowed.unwrap_or_default();
        found.http_routes
            && match from.as_deref() {
                Some("All") => true,
                Some("Selector") => {
                    let selector = selector.and_then(|selector| Selector::from_label_selector(&selector).ok());
                    let labels = world.namespaces.get(&Name::new("", namespace)).map(|found| &found.metadata.labels);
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

    /// What is to be said of it.
    pub fn status(&self, addresses: &[Address], now: jiff::Timestamp) -> StatusChange {
        let generation = self.gateway.metadata.generation;
        let old = &self.gateway.status;
        let all_valid = self.listeners.iter().all(FoundListener::is_valid);
        let none_valid = !self.listeners.iter().any(FoundListener::is_valid);
        let programmed = match &self.address_problem {
            Some(("UnsupportedAddress", message)) => Condition::no("Programmed", "Invalid", message.clone()),
            Some((reason, message)) => Condition::no("Programmed", reason, message.clone()),
            None if none_valid => Condition::no("Programmed", "Invalid", "no listener is served: see status.listeners"),
            None if addresses.is_empty() => {
                Condition::no("Programmed", "AddressNotAssigned", "the proxy's Service has no address yet")
            }
            None => Condition::yes("Programmed", "Programmed"),
        };
        let accepted = match &self.address_problem {
            Some((reason @ "UnsupportedAddress", message)) => Condition::no("Accepted", reason, message.clone()),
            _ => Condition::yes("Accepted", if all_valid { "Accepted" } else { "ListenersNotValid" })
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

impl FoundListener<'_> {
    fn status(&self, gateway: &Value, generation: Option<i64>, now: jiff::Timestamp) -> Value {
        let no = |kind: &'static str, (reason, message): &Problem| Condition::no(kind, reason, message.clone());
        let accepted = match &self.accepted {
            Ok(()) => Condition::yes("Accepted", "Accepted"),
            Err(problem) => no("Accepted", problem),
        };
        let conflicted = match self.conflict {
            true => Condition {
                message: "an earlier listener has the same port and hostname".to_owned(),
                ..Condition::yes("Conflicted", "HostnameConflict")
            },
            false => Condition::no("Conflicted", "NoConflicts", ""),
        };
        let resolved = match &self.resolved {
            Err(problem) => no("ResolvedRefs", problem),
            Ok(_) if self.other_kinds => {
                Condition::no("ResolvedRefs", "InvalidRouteKinds", "of routes there are HTTPRoutes here")
            }
            Ok(_) => Condition::yes("ResolvedRefs", "ResolvedRefs"),
        };
        let programmed = match self.is_served() {
            true => Condition::yes("Programmed", "Programmed"),
            false => Condition::no("Programmed", "Invalid", "see the other conditions"),
        };
        let kinds = if self.http_routes { json!([{ "group": GROUP, "kind": "HTTPRoute" }]) } else { json!([]) };
        let mut before = gateway["listeners"].as_array().into_iter().flatten();
        let before = before.find(|old| old["name"] == self.listener.name.as_str()).map(|old| &old["conditions"]);
        let all = [accepted, conflicted, resolved, programmed];
        json!({
            "name": self.listener.name,
            "supportedKinds": kinds,
            "attachedRoutes": self.attached,
            "conditions": conditions(before.unwrap_or(&Value::Null), &all, generation, now),
        })
    }
}
