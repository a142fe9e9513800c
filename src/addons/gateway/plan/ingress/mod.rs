//! Selects the Ingresses that this proxy serves, and adds their rules and certificates to the table.

mod access;
mod claims;
mod client_address;
mod external_auth;
mod hosts;
mod options;
mod paths;
mod planner;
mod reader;
pub mod secrets;
mod traffic;

pub use claims::claims;
pub use external_auth::{AMBIGUOUS, record_auth_services};

use crate::plan::Warning;
use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::ingress::external_auth::{HostNamespaces, Scope};
use crate::plan::ingress::hosts::{HostSettings, rule_host, rules};
use crate::plan::ingress::options::Options;
use crate::plan::ingress::planner::Planner;
use crate::plan::ownership::HostOwners;
use crate::plan::status::Address;
use crate::plan::table::TableBuilder;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The legacy annotation that preceded `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Marks the IngressClass for Ingresses that specify none.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// With the value `nginx`, the Ingresses of a class get the defaults of ingress-nginx.
const DEFAULTS_ANNOTATION: &str = "raftsman.io/ingress-defaults";

/// Returns the Ingresses that this proxy serves, oldest first.
pub fn served<'a>(cache: &'a ObjectCache, settings: &Settings) -> Vec<(&'a NamespacedName, &'a Arc<Ingress>)> {
    let mut served: Vec<_> = cache
        .ingresses
        .iter()
        .filter(|(name, ingress)| class(cache, settings, ingress).is_some() && !cache.is_template(name))
        .collect();
    served.sort_by_key(|(name, ingress)| (created(&ingress.metadata), *name));
    served
}

fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The Ingress's class, if it is one of this proxy's.
fn class<'a>(cache: &'a ObjectCache, settings: &Settings, ingress: &Ingress) -> Option<&'a IngressClass> {
    let name = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
    let name = name.or_else(|| annotation(&ingress.metadata, CLASS_ANNOTATION));
    let mut ours = cache.ingress_classes.values().map(Arc::as_ref).filter(|class| {
        let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_ref());
        controller == Some(&settings.ingress_controller)
    });
    ours.find(|class| match name {
        Some(name) => class.metadata.name.as_deref() == Some(name),
        None => annotation(&class.metadata, DEFAULT_CLASS_ANNOTATION) == Some("true"),
    })
}

fn namespaces_by_host<'a>(ingresses: &[(&'a NamespacedName, &Arc<Ingress>)]) -> HostNamespaces<'a> {
    let mut namespaces = HostNamespaces::new();
    for &(name, ingress) in ingresses {
        for host in rules(ingress).iter().map(rule_host) {
            namespaces.entry(host).or_default().insert(name.namespace.as_str());
        }
    }
    namespaces
}

/// Adds the rules and certificates of all served Ingresses to the table, and returns warnings about them.
pub fn plan(cache: &ObjectCache, settings: &Settings, owners: &HostOwners, draft: &mut TableBuilder) -> Vec<Warning> {
    let claimed = served(cache, settings);
    let owned: Vec<_> =
        claimed.iter().map(|&(name, ingress)| (name, claims::without_foreign_hosts(ingress, owners))).collect();
    let mut served: Vec<_> = owned.iter().map(|(name, ingress)| (*name, ingress)).collect();

    let host_namespaces = namespaces_by_host(&served);
    let claimed_hosts = namespaces_by_host(&claimed);
    let addresses = cache.shared_addresses(settings).into_iter();
    let addresses: Vec<IpAddr> =
        addresses.filter_map(|address| if let Address::Ip(ip) = address { ip.parse().ok() } else { None }).collect();
    let has_system_cas = settings.has_system_cas;
    let scope = |namespace| Scope {
        cache,
        namespace,
        hosts: &host_namespaces,
        claimed_hosts: &claimed_hosts,
        addresses: &addresses,
        has_system_cas,
        record: &owners.record,
    };

    let mut all_options = Vec::new();
    served.retain(|&(name, ingress)| {
        draft.set_namespace(&name.namespace);
        if draft.is_over_limit() {
            return false;
        }

        let options = Options::read(ingress, scope(name.namespace.as_str()), draft);

        let fits = draft.charge(options.estimated_bytes());
        all_options.extend(fits.then_some(options));
        fits
    });

    if let Some(name) = client_address::hiding_service(cache, settings) {
        all_options.iter_mut().for_each(|options| options.deny_source_ranges(name));
    }
    let mut hosts = HostSettings::default();
    for (&(name, ingress), options) in served.iter().zip(&all_options) {
        hosts.add(cache, name, ingress, options);
    }
    hosts.index_restrictions();

    let mut warnings = Vec::new();
    for (&(name, ingress), options) in served.iter().zip(&all_options) {
        draft.set_namespace(&name.namespace);
        let defaults =
            class(cache, settings, ingress).and_then(|class| annotation(&class.metadata, DEFAULTS_ANNOTATION));
        let planner = Planner {
            scope: scope(name.namespace.as_str()),
            settings,
            hosts: &hosts,
            name,
            ingress,
            options,
            nginx_defaults: defaults == Some("nginx"),
            draft: &mut *draft,
            policies: BTreeMap::new(),
            warnings: options.warnings.clone(),
        };
        warnings.extend(planner.run().into_iter().map(|(reason, message)| Warning {
            kind: "Ingress".to_owned(),
            object: name.clone(),
            uid: ingress.metadata.uid.clone(),
            reason,
            message,
        }));
    }
    warnings
}
