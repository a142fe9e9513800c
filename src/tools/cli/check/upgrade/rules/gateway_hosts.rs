//! The gateway refuses a host name that belongs to another namespace, also if it has served it so far, and an `auth-url`
//! that names such a host.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use http::Uri;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const RULE: Rule = Rule { reads: &[&[RECORDS, BINDING, INGRESSES]], judge };

const RECORDS: Source = Source::new("v1", "ConfigMap", "configmaps").named("gateway-hosts");
const BINDING: Source =
    Source::new("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", "clusterrolebindings").named("raftsman-gateway");
const INGRESSES: Source = Source::new("networking.k8s.io/v1", "Ingress", "ingresses");
const AUTH_URL: &str = "nginx.ingress.kubernetes.io/auth-url";

const SHARE: &str = "Annotate the owner's Ingress or route with `raftsman.io/share-hosts-with: NAMESPACE`, or assign the host \
    with the namespace annotation `raftsman.io/hosts`.";
const NAME_SERVICE: &str = "Name the authentication server as NAME.NAMESPACE.svc.";

/// The gateway's record, as release 0.2.0 writes it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    /// Lines such as `HOST belongs to OWNER; KIND NAMESPACE/NAME is refused`. Their number is limited.
    conflicts: Vec<String>,
    /// By address and host.
    addresses: BTreeMap<String, BTreeMap<String, Ownership>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ownership {
    /// The other namespaces that are still served.
    legacy: Vec<String>,
}

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    // A tenant can create a ConfigMap of that name, but no ClusterRoleBinding.
    let accounts = snapshot.list(BINDING).iter().flat_map(|binding| binding.list("subjects"));
    let namespaces: Vec<&str> = accounts.map(|account| account.text("namespace")).collect();

    for config_map in snapshot.list(RECORDS).iter().filter(|it| namespaces.contains(&meta::namespace(it))) {
        // The gateway too takes a damaged record for an empty one.
        let text = config_map.at("data")["hosts.json"].as_str().unwrap_or_default();
        let record: Record = serde_json::from_str(text).unwrap_or_default();
        let gateway = format!("gateway in {}", meta::namespace(config_map));

        entries.extend(record.unserved().into_iter().map(|problem| problem.about(&gateway)));
        for ingress in snapshot.list(INGRESSES) {
            entries.extend(record.judge_auth_url(ingress).map(|problem| problem.of(ingress)));
        }
    }

    entries
}

impl Record {
    fn unserved(&self) -> Vec<Problem> {
        let served = self.conflicts.iter().filter_map(|conflict| conflict.strip_suffix(" is still served"));
        let mut problems: Vec<Problem> =
            served.map(|conflict| Problem::finding(format!("{conflict} is no longer served"), SHARE)).collect();

        for (host, ownership) in self.addresses.values().flatten() {
            for namespace in ownership.legacy.iter().filter(|namespace| !self.has_conflict(host, namespace)) {
                problems.push(Problem::unknown(
                    format!("serves {host} for namespace {namespace} only if its owner shares it"),
                    SHARE,
                ));
            }
        }

        problems
    }

    fn judge_auth_url(&self, ingress: &Value) -> Option<Problem> {
        // The path and the query may hold variables, which are not valid in a URI.
        let (_, rest) = meta::annotation(ingress, AUTH_URL)?.split_once("://")?;
        let authority: Uri = rest.split(['/', '?']).next()?.parse().ok()?;
        let host = authority.host()?;

        let text = format!("its auth-url is rejected, because {host} belongs to another namespace");
        self.has_conflict(host, meta::namespace(ingress)).then(|| Problem::finding(text, NAME_SERVICE))
    }

    fn has_conflict(&self, host: &str, namespace: &str) -> bool {
        let start = format!("{host} belongs to ");
        let user = format!(" {namespace}/");

        self.conflicts.iter().any(|conflict| conflict.starts_with(&start) && conflict.contains(&user))
    }
}
