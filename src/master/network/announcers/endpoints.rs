//! Finds the nodes that have an endpoint of a Service with `externalTrafficPolicy: Local`, without scanning a table.

use crate::reservations::reservation;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use raftsman_api::load_balancer::{RESERVATIONS, Reservation};
use raftsman_decode::decoded;
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::{ENDPOINT_SLICES, SERVICES};
use raftsman_state::{Key, Object, Resource, View};
use std::collections::BTreeSet;

pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// EndpointSlices and reservations by their Service.
pub(super) struct LocalEndpoints {
    slices: TermIndex,
    reservations: TermIndex,
}

impl Default for LocalEndpoints {
    fn default() -> Self {
        Self {
            slices: TermIndex::new(&ENDPOINT_SLICES, slice_terms),
            reservations: TermIndex::new(&Resource::from(RESERVATIONS), reservation_terms),
        }
    }
}

impl LocalEndpoints {
    /// With `externalTrafficPolicy: Local`, the nodes that have an endpoint of the Service. `None` means any node.
    pub fn nodes(&self, view: &View, reservation: &Reservation) -> Option<BTreeSet<String>> {
        if !is_local_service(view, &reservation.namespace, &reservation.service) {
            return None;
        }

        let mut ready = BTreeSet::new();
        let mut terminating = BTreeSet::new();

        for slice in self.slices.find(view, &service_term(&reservation.namespace, &reservation.service)) {
            let Ok(slice) = slice.typed(decoded::<EndpointSlice>) else { continue };
            for endpoint in slice.endpoints.iter().flatten() {
                let Some(node) = endpoint.node_name.clone() else { continue };

                let conditions = endpoint.conditions.clone().unwrap_or_default();
                let is_ready = conditions.ready.unwrap_or(true);
                if is_ready {
                    ready.insert(node);
                } else if conditions.serving == Some(true) && conditions.terminating == Some(true) {
                    terminating.insert(node);
                }
            }
        }

        Some(if ready.is_empty() { terminating } else { ready }).filter(|nodes| !nodes.is_empty())
    }

    /// Whether an IP of the Service has an announcer that is not among its [`Self::nodes`].
    pub fn has_misplaced_ip(&self, view: &View, namespace: &str, service: &str) -> bool {
        let objects = self.reservations.find(view, &service_term(namespace, service));
        let mut reserved = objects.into_iter().filter_map(|object| reservation(object));

        reserved.any(|current| self.nodes(view, current).is_some_and(|nodes| !nodes.contains(&current.node)))
    }
}

fn service_term(namespace: &str, service: &str) -> String {
    format!("{namespace}/{service}")
}

fn slice_terms(slice: &Object) -> Vec<String> {
    Vec::from_iter(slice.meta.label(SERVICE_NAME).map(|service| service_term(slice.key.namespace(), service)))
}

fn reservation_terms(object: &Object) -> Vec<String> {
    Vec::from_iter(reservation(object).map(|reserved| service_term(&reserved.namespace, &reserved.service)))
}

/// A Service has `externalTrafficPolicy: Local`.
struct HasLocalPolicy(bool);

pub(super) fn has_local_policy(object: &Object) -> bool {
    let is_local = |spec: &core::ServiceSpec| spec.external_traffic_policy.as_deref() == Some("Local");
    let read =
        || object.typed(decoded::<core::Service>).is_ok_and(|service| service.spec.as_ref().is_some_and(is_local));

    object.summary(|_| HasLocalPolicy(read())).0
}

fn is_local_service(view: &View, namespace: &str, name: &str) -> bool {
    view.get(&Key::new(&SERVICES, namespace, name)).is_some_and(|service| has_local_policy(service))
}
