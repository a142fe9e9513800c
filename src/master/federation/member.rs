//! Makes this cluster a hub or a member, and takes it out of its federation.

use crate::Federation;
use crate::client::{Endpoint, HubError};
use crate::objects::{config_map, conflict, key_of, secret, secret_value};
use jiff::Timestamp;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_federation::membership::api::{Connection, FederationStatus, MemberStatus, NewCluster, RegisterRequest};
use raftsman_federation::membership::registration::{self, check_cluster};
use raftsman_federation::membership::token::JoinToken;
use raftsman_federation::membership::{
    LocalCluster, Member, PEER_REPORTS, json_of, local_cluster, members, membership_key,
};
use raftsman_federation::model::{GROUP, NAMESPACE, SHARED_NAMESPACE};
use raftsman_federation::services::{SERVICE_IMPORTS, is_managed_import};
use raftsman_reconciler::objects::{CONFIG_MAPS, NAMESPACES, SECRETS};
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The Secret that holds a member's [`Connection`].
pub(crate) const CONNECTION_SECRET: &str = "hub-connection";
/// The ConfigMap in which the leader records whether it reaches the hub.
pub(crate) const LINK_STATUS: &str = "link-status";
/// The hub may first wait for the deletion of a previous member's namespace.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(30);
/// Short enough for `leave --force` to get past several hung masters before the client gives up.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
const ID_PROPERTY: &str = "cluster.clusterset.k8s.io";
const CLUSTER_SET_PROPERTY: &str = "clusterset.k8s.io";

impl Federation {
    pub(crate) async fn init(&self, cluster: NewCluster) -> Result<(), Status> {
        check_cluster(&cluster).map_err(|error| Status::bad_request(error.to_string()))?;
        let local = LocalCluster { is_hub: true, ..self.as_member(&cluster.name) };
        self.check_can_become(&local).await?;
        self.check_admissible(&cluster.name, &self.registration).await?;

        self.objects.wait_for_deletion(SHARED_NAMESPACE).await?;
        self.objects.install_crds().await?;
        self.objects.apply(&registration::namespace(NAMESPACE)).await?;
        for object in registration::hub_objects() {
            self.objects.apply(&object).await?;
        }

        self.admit(&cluster, &self.registration).await?;
        self.activate(&local, &cluster.name).await
    }

    /// Registers at the token's hub. Nothing is installed unless the hub accepts.
    pub(crate) async fn join(&self, token: &str) -> Result<(), Status> {
        let token = JoinToken::decode(token).map_err(|error| Status::bad_request(error.to_string()))?;
        check_cluster(&NewCluster { name: token.cluster.clone(), ..NewCluster::default() })
            .map_err(|error| Status::bad_request(error.to_string()))?;

        let local = self.as_member(&token.cluster);
        self.check_can_become(&local).await?;

        let request = RegisterRequest { name: token.cluster, registration: self.registration.clone() };
        let response = call_hub(&token.hub, "register", &json!(request), REGISTER_TIMEOUT).await.map_err(conflict)?;
        let issued: Connection = serde_json::from_value(response)
            .map_err(|error| Status::internal(format!("invalid response from the hub: {error}")))?;

        let connection = Connection { bearer: issued.bearer, ca: issued.ca, ..token.hub };
        self.complete_join(&local, &token.cluster_set, &connection).await.map_err(|status| {
            Status::internal(format!(
                "the hub admitted this cluster, but: {}; join again with a token from `raftsman federation token {} --rejoin`",
                status.message, local.name
            ))
        })
    }

    async fn complete_join(
        &self,
        local: &LocalCluster,
        cluster_set: &str,
        connection: &Connection,
    ) -> Result<(), Status> {
        self.objects.install_crds().await?;
        self.objects.apply(&registration::namespace(NAMESPACE)).await?;
        self.objects.apply(&secret(CONNECTION_SECRET, connection)).await?;
        self.activate(local, cluster_set).await
    }

    /// Leaves the federation. Placed objects keep running, and the CRDs stay, because they hold users' objects.
    pub(crate) async fn leave(&self, force: bool) -> Result<(), Status> {
        let view = self.objects.read().await?;
        let local = local_cluster(&view).ok_or_else(|| conflict("this cluster is not in a federation"))?;

        if local.is_hub {
            let others: Vec<String> =
                members(&view).into_iter().map(|member| member.name).filter(|name| *name != local.name).collect();
            if !others.is_empty() {
                let others = others.join(", ");
                return Err(conflict(format!(
                    "the hub still has members: {others}; let them leave, or run `raftsman federation remove NAME`"
                )));
            }
        } else if let Some(connection) = stored_connection(&view) {
            match call_hub(&connection, "unregister", &json!({}), UNREGISTER_TIMEOUT).await {
                Err(error) if !force && !error.is_denied() => {
                    return Err(conflict(format!(
                        "{error}; to leave anyway, use --force, and later run `raftsman federation remove {}` on the hub",
                        local.name
                    )));
                }
                _ => {}
            }
        }

        // The leader now stops the mirror and deletes the reports. The controllers then remove the imports.
        self.objects.apply(&membership(&local, Stage::Leaving)).await?;

        let networks = Resource::new(GROUP, "clusternetworks");
        let is_clean = |view: &View| {
            view.list(&networks, None).next().is_none()
                && !view.list(&SERVICE_IMPORTS, None).any(|import| is_managed_import(import))
        };

        match self
            .objects
            .wait_until("all ServiceImports and ClusterNetworks are removed (--force goes on anyway)", &is_clean)
            .await
        {
            Err(status) if !force => return Err(status),
            _ => {}
        }

        // Even a forced departure closes the tunnels.
        let mut keys: Vec<Key> =
            self.objects.read().await?.list(&networks, None).map(|network| network.key.clone()).collect();
        keys.extend([ID_PROPERTY, CLUSTER_SET_PROPERTY].map(property_key));
        for key in &keys {
            self.objects.remove(key).await?;
        }

        if local.is_hub {
            self.remove_member_objects(&local.name).await?;
            for object in registration::hub_objects() {
                self.objects.remove(&key_of(&object)).await?;
            }
        }

        self.objects.remove(&Key::new(&NAMESPACES, "", NAMESPACE)).await?;
        self.objects.remove(&membership_key()).await?;

        tracing::info!(cluster = local.name.as_str(), "left the federation");
        Ok(())
    }

    /// This cluster as a member of that name.
    fn as_member(&self, name: &str) -> LocalCluster {
        let pod_cidrs = self.registration.pod_cidrs.clone();
        let service_cidrs = self.registration.service_cidrs.clone();
        LocalCluster { name: name.to_owned(), is_hub: false, pod_cidrs, service_cidrs }
    }

    /// A cluster may repeat its `init` or `join`, but not change its name or role.
    async fn check_can_become(&self, wanted: &LocalCluster) -> Result<(), Status> {
        self.objects.wait_for_deletion(NAMESPACE).await?;
        let view = self.objects.read().await?;
        match confirmed_cluster(&view) {
            Some(current) if current.name == wanted.name && current.is_hub == wanted.is_hub => Ok(()),
            Some(current) => Err(conflict(format!(
                "this cluster is already in a federation, as {:?}; run `raftsman federation leave` first",
                current.name
            ))),
            None => {
                if let Some(id) = cluster_id(&view).filter(|id| *id != wanted.name) {
                    return Err(conflict(format!(
                        "the ClusterProperty {ID_PROPERTY} names this cluster {id:?}; use that name, or delete the property"
                    )));
                }

                let bindings = Resource::from("rbac.authorization.k8s.io/rolebindings");
                let namespaces = [NAMESPACE, SHARED_NAMESPACE].into_iter();
                // A hub that has lost its own namespace still has its members' bindings.
                let is_foreign = |key: &Key| {
                    let cluster = registration::cluster_of_namespace(key.name());
                    key.namespace() == NAMESPACE
                        || cluster.is_none_or(|name| {
                            name != wanted.name && view.get(&registration::binding_key(name)).is_none()
                        })
                };

                let mut role_bindings = namespaces.flat_map(|namespace| view.list(&bindings, Some(namespace)));
                match role_bindings.find(|binding| is_foreign(&binding.key)) {
                    None => Ok(()),
                    Some(binding) => Err(conflict(format!(
                        "RoleBinding {} grants access to the namespace {}, which is for administrators only; delete it",
                        binding.key.name(),
                        binding.key.namespace()
                    ))),
                }
            }
        }
    }

    /// Writes the objects that make the leader start, or restart, its federation tasks.
    async fn activate(&self, local: &LocalCluster, cluster_set: &str) -> Result<(), Status> {
        self.objects.apply(&property(ID_PROPERTY, &local.name)).await?;
        self.objects.apply(&property(CLUSTER_SET_PROPERTY, cluster_set)).await?;
        self.objects.apply(&membership(local, Stage::Active)).await
    }
}

#[derive(PartialEq, Eq)]
enum Stage {
    Active,
    Leaving,
}

fn membership(local: &LocalCluster, stage: Stage) -> Value {
    let data = json!({
        "cluster": json!(local).to_string(),
        "leaving": (stage == Stage::Leaving).to_string(),
        "changed": Timestamp::now().to_string(),
    });
    config_map(membership_key().name(), data)
}

pub(crate) fn is_leaving(view: &View) -> bool {
    view.get(&membership_key()).is_some_and(|membership| json_of(membership).text("data.leaving") == "true")
}

fn property(name: &str, value: &str) -> Value {
    json!({
        "apiVersion": "about.k8s.io/v1beta1",
        "kind": "ClusterProperty",
        "metadata": { "name": name },
        "spec": { "value": value },
    })
}

fn property_key(name: &str) -> Key {
    key_of(&property(name, ""))
}

fn cluster_id(view: &View) -> Option<String> {
    Some(json_of(view.get(&property_key(ID_PROPERTY))?).text("spec.value").to_owned())
}

/// This cluster's membership, if the cluster-scoped ClusterProperty confirms it: the right to write a ConfigMap must not
/// suffice to put a cluster under a hub.
pub(crate) fn confirmed_cluster(view: &View) -> Option<LocalCluster> {
    local_cluster(view).filter(|local| cluster_id(view).as_ref() == Some(&local.name))
}

pub(crate) fn stored_connection(view: &View) -> Option<Connection> {
    secret_value(view.get(&Key::new(&SECRETS, NAMESPACE, CONNECTION_SECRET))?)
}

pub(crate) fn status(view: &View) -> FederationStatus {
    let Some(local) = local_cluster(view) else { return FederationStatus::default() };

    let link = view.get(&Key::new(&CONFIG_MAPS, NAMESPACE, LINK_STATUS)).map(|link| json_of(link)).unwrap_or_default();
    let field = |path: &str| Some(link.text(path).to_owned()).filter(|text| !text.is_empty());

    let authors = view.list(&PEER_REPORTS, Some(NAMESPACE)).filter_map(|report| report.key.name().split('.').next());
    let peers: BTreeSet<&str> = authors.filter(|name| *name != local.name).collect();

    let problem = match is_leaving(view) {
        true => Some("leaving is unfinished; run `raftsman federation leave` again".to_owned()),
        false => field("data.problem"),
    };

    let row = |member: Member| MemberStatus {
        healthy: member.can_run_pods(),
        name: member.name,
        since: member.since.map(|since| since.to_string()),
        pod_cidrs: member.pod_cidrs.iter().map(ToString::to_string).collect(),
        labels: member.labels,
    };

    FederationStatus {
        cluster: Some(local.name.clone()),
        is_hub: local.is_hub,
        connected_to: field("data.server").filter(|_| problem.is_none()),
        problem,
        members: if local.is_hub { members(view).into_iter().map(row).collect() } else { Vec::new() },
        peers: peers.into_iter().map(str::to_owned).collect(),
    }
}

/// Calls a route on the first of the hub's servers that is available.
async fn call_hub(connection: &Connection, route: &str, body: &Value, timeout: Duration) -> Result<Value, HubError> {
    let mut failures = Vec::new();
    for server in &connection.servers {
        match Endpoint::new(connection, server)?.call(route, body, timeout).await {
            Err(error) if error.code().is_none_or(|code| code >= 500) => failures.push(error),
            result => return result,
        }
    }
    Err(HubError::Unavailable(failures))
}
