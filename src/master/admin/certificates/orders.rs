//! Orders to renew certificates now. Each host watches for its own, and the master that signs the renewal deletes it.

use super::names::ApiNames;
use super::{Certificates, conflict, records};
use crate::members::address;
use raftsman_apimachinery::status::Status;
use raftsman_master_base::tables;
use raftsman_pki::{RENEWAL_ORDERS, RenewalOrder};
use raftsman_state::{Compare, Op, Resource, View};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// An order also readmits an expired certificate, so it must not stay open forever.
const ORDER_TTL_MS: u64 = 24 * 3600 * 1000;
/// How long a request waits for the hosts. Longer than the retry delay of a node whose certificate has expired.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct OrderRequest {
    hosts: BTreeSet<String>,
    /// Every master and registered node.
    all: bool,
    addresses: Vec<IpAddr>,
}

/// How an order's hosts were chosen. Only an order that names a host readmits its certificate from a retired CA.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    ByName,
    All,
}

/// The host's open order and its revision. An unreadable order counts as lapsed: it grants nothing, and the command that
/// waits for it reports the host as pending.
pub(super) fn open_order(view: &View, host: &str) -> Option<(RenewalOrder, u64)> {
    let now = jiff::Timestamp::now().as_millisecond();
    let stored = view.get(&records::key(RENEWAL_ORDERS, host))?;
    let order: RenewalOrder = serde_json::from_slice(&stored.json()).ok()?;

    // An order from a master whose clock was ahead must not stay open until that date.
    (now.abs_diff(order.ordered_at) < ORDER_TTL_MS).then_some((order, stored.revision))
}

/// The writes that order these hosts to renew, and that delete lapsed orders.
pub(super) fn order_ops(view: &View, hosts: &BTreeSet<String>, addresses: &[IpAddr], selection: Selection) -> Vec<Op> {
    let is_named = selection == Selection::ByName;
    let ordered_at = jiff::Timestamp::now().as_millisecond();

    let table = Resource::from(RENEWAL_ORDERS);
    let others = view.list(&table, None).filter(|order| !hosts.contains(order.key.name()));
    let lapsed = others.filter(|order| open_order(view, order.key.name()).is_none());

    let order = |host: &String| {
        // A later order without addresses, such as one for all hosts, does not cancel a change of address.
        let open = open_order(view, host).filter(|_| addresses.is_empty());
        let addresses = open.map_or_else(|| addresses.to_vec(), |(open, _)| open.addresses);
        records::put(records::key(RENEWAL_ORDERS, host), &RenewalOrder { ordered_at, addresses, is_named })
    };

    lapsed.map(|order| Op::Delete { key: order.key.clone() }).chain(hosts.iter().map(order)).collect()
}

impl Certificates {
    /// Places orders and waits for them.
    ///
    /// # Errors
    /// 400 or 409 for an unusable address, 404 for an unknown host, 503 without a quorum.
    pub(super) async fn order(&self, request: OrderRequest) -> Result<Value, Status> {
        let view = self.read().await?;
        let masters = self.master_names();

        let nodes = Resource::from("nodes");
        let mut known: BTreeSet<String> = view.list(&nodes, None).map(|node| node.key.name().to_owned()).collect();
        known.extend(masters.iter().cloned());
        if let Some(unknown) = request.hosts.difference(&known).next() {
            let message =
                format!("there is no master or registered node {unknown:?}; a host that was deleted must join again");
            return Err(Status::new(404, "NotFound", message));
        }

        let hosts = if request.all { known } else { request.hosts };
        match (hosts.first(), request.addresses.as_slice()) {
            (None, _) => return Err(Status::bad_request("no host was given")),
            (_, []) => {}
            (Some(node), addresses) if hosts.len() == 1 && !masters.contains(node) => {
                self.check_addresses(&view, node, addresses)?;
            }
            _ => {
                let message = "addresses can be given for one node only; a master takes them from its configuration";
                return Err(Status::bad_request(message));
            }
        }

        let selection = if request.all { Selection::All } else { Selection::ByName };
        records::commit(&*self.store, Vec::new(), order_ops(&view, &hosts, &request.addresses, selection)).await?;
        self.wait_for_orders(&hosts).await
    }

    /// Checks that a certificate for these addresses would let the node impersonate neither a host nor the API.
    pub(super) fn check_addresses(&self, view: &View, node: &str, addresses: &[IpAddr]) -> Result<(), Status> {
        if addresses.is_empty() {
            return Ok(());
        }

        let members = self.members.borrow().clone();
        address::check_new_addresses(&self.config, view, &members, node, addresses)?;
        let own = self.own_names()?;
        let added = ApiNames::from_view(view)?.added;
        match addresses.iter().map(IpAddr::to_string).find(|address| own.contains(address) || added.contains(address)) {
            Some(address) => Err(conflict(format!("{address} is an address of the API; see `raftsman pki names`"))),
            None => Ok(()),
        }
    }

    /// Waits for the hosts' orders, and reports which hosts have renewed.
    pub(super) async fn wait_for_orders(&self, hosts: &BTreeSet<String>) -> Result<Value, Status> {
        let is_open = |view: &View, host: &str| view.get(&records::key(RENEWAL_ORDERS, host)).is_some();
        let mut view = self.read().await?;
        let completed = async {
            while hosts.iter().any(|host| is_open(&view, host)) && self.store.revisions().has_changed().is_ok() {
                tables::changed(&*self.store, &[RENEWAL_ORDERS], &view).await;
                view = self.store.view();
            }
        };
        let _ = tokio::time::timeout(COMPLETION_TIMEOUT, completed).await;
        let (pending, renewed): (Vec<&String>, Vec<&String>) = hosts.iter().partition(|host| is_open(&view, host));
        Ok(json!({ "renewed": renewed, "pending": pending }))
    }

    /// Deletes the order of this revision; a newer one stays open.
    pub(super) async fn complete_order(&self, host: &str, revision: u64) -> Result<(), Status> {
        let key = records::key(RENEWAL_ORDERS, host);
        records::commit(&*self.store, vec![Compare::Revision(key.clone(), revision)], vec![Op::Delete { key }]).await
    }

    pub(super) fn master_names(&self) -> BTreeSet<String> {
        self.members.borrow().all.iter().map(|member| member.name.clone()).collect()
    }
}
