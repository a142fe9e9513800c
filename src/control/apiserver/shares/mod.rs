//! Each tenant's share of this master's open requests, and of the memory that they hold.
//!
//! An authorized request gets a [`Permit`] and is handled within [`serve`]. Code that buffers data or outlives the response
//! finds the permit through [`current`]. Requests that no tenant is responsible for have none, and no limit here.

mod account;
mod input;
mod planning;
mod response;

pub(crate) use account::{Permit, RequestKind, Reservation, Shares};
pub(crate) use input::{admit_body, admit_decoded, admit_json, admit_yaml, count_values, max_values};
pub(crate) use planning::{PlanningScope, PlanningSlots};
pub(crate) use response::STALL_TIMEOUT;

use crate::auth::{Access, Attributes, Decision, UserInfo};
use crate::fairness::too_many_requests;
use crate::http::HttpResponse;
use raftsman_api::tenant;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Resource, View};
use std::sync::{Arc, LazyLock};

static NAMESPACES: LazyLock<Resource> = LazyLock::new(|| Resource::from("namespaces"));

tokio::task_local! {
    static PERMIT: Option<Arc<Permit>>;
}

pub(crate) fn is_tenant(view: &View, namespace: &str) -> bool {
    let stored = view.table(&NAMESPACES).and_then(|table| table.get("", namespace));
    stored.is_some_and(|stored| tenant::is_tenant(stored.meta.label(tenant::LABEL)))
}

fn home_namespace(user: &UserInfo) -> Option<&str> {
    Some(user.name.strip_prefix("system:serviceaccount:")?.split_once(':')?.0)
}

/// The space in the name keeps these accounts apart from the tenants'.
fn user_account(user: &UserInfo) -> String {
    home_namespace(user).map_or_else(|| format!("user {}", user.name), |home| format!("namespace {home}"))
}

impl Shares {
    /// Counts a request against its tenant, if it has one. It must be authorized, or anybody could use up a tenant's share.
    ///
    /// # Errors
    /// 429 if the tenant is at its limit.
    pub(crate) fn admit_request(
        &self,
        access: &Access,
        view: &View,
        user: &UserInfo,
        attributes: &Attributes,
        kind: RequestKind,
    ) -> Result<Option<Arc<Permit>>, Status> {
        let tenant = match home_namespace(user) {
            Some(home) if is_tenant(view, home) => home,
            _ if !is_tenant(view, &attributes.namespace) || serves_cluster(access, view, user, attributes) => {
                return Ok(None);
            }
            _ => &attributes.namespace,
        };

        self.admit(tenant, kind).map(Some)
    }

    /// Counts a slow request body against its user. The service accounts of a namespace count together.
    ///
    /// # Errors
    /// 429 if the user is at its limit.
    pub(crate) fn admit_slow_body(&self, user: &UserInfo) -> Result<Arc<Permit>, Status> {
        let sender = user_account(user);

        self.admit(&sender, RequestKind::Write).map_err(|_| Status {
            message: format!("{sender} is sending too many slow request bodies; send fewer at a time"),
            ..too_many_requests(1)
        })
    }

    /// Counts a watch of an operation against its tenant, or else against its user: every user may watch the problems.
    ///
    /// # Errors
    /// 429 if the tenant or the user is at its limit.
    pub(crate) fn admit_operation_watch(&self, view: &View, user: &UserInfo) -> Result<Arc<Permit>, Status> {
        if let Some(tenant) = home_namespace(user).filter(|home| is_tenant(view, home)) {
            return self.admit(tenant, RequestKind::Watch);
        }

        let watcher = user_account(user);
        self.admit(&watcher, RequestKind::Watch).map_err(|_| Status {
            message: format!("{watcher} has too many watches under /raftsman/v1/ on this master; end some"),
            ..too_many_requests(1)
        })
    }
}

/// The name under which a log search is counted. Whoever can edit a namespace can create any number of accounts, so these
/// count together, also outside tenants.
pub(crate) fn search_owner(access: &Access, view: &View, user: &UserInfo, attributes: &Attributes) -> String {
    let namespace = home_namespace(user).unwrap_or(&attributes.namespace);

    if namespace.is_empty() || serves_cluster(access, view, user, attributes) {
        format!("user {}", user.name)
    } else {
        format!("namespace {namespace}")
    }
}

/// Nodes, administrators and operators must still get through to a namespace that is at its limit.
fn serves_cluster(access: &Access, view: &View, user: &UserInfo, attributes: &Attributes) -> bool {
    let everywhere = Attributes { namespace: String::new(), ..attributes.clone() };
    user.is_in_group("system:nodes") || matches!(access.decide(view, user, &everywhere), Decision::Allowed(_))
}

/// Handles a request under its permit, which then passes to the response.
pub(crate) async fn serve(
    permit: Option<Arc<Permit>>,
    handling: impl Future<Output = Result<HttpResponse, Status>>,
) -> Result<HttpResponse, Status> {
    let Some(permit) = permit else { return handling.await };

    let result = PERMIT.scope(Some(permit.clone()), handling).await;
    response::attach(permit, result.unwrap_or_else(|status| crate::http::response::error_response(&status))).await
}

/// The permit of the request that this task is handling.
pub(crate) fn current() -> Option<Arc<Permit>> {
    PERMIT.try_with(Clone::clone).ok().flatten()
}

/// Reserves memory for the current request, if it is a tenant's.
///
/// # Errors
/// 429 if the tenant is at its limit.
pub(crate) fn reserve(bytes: usize) -> Result<Option<Reservation>, Status> {
    current().map(|permit| permit.reserve(bytes)).transpose()
}

/// Keeps the current request counted during the session of an upgraded connection.
pub(crate) fn counted<F: Future>(session: F) -> impl Future<Output = F::Output> {
    PERMIT.scope(current(), session)
}

/// Runs `work` as part of a tenant's stream, which is counted for as long as the permit exists.
#[cfg(test)]
pub(crate) fn in_tenant_stream<T>(work: impl FnOnce() -> T) -> (T, std::sync::Weak<Permit>) {
    let permit = Shares::default().admit("tenant", RequestKind::Stream).unwrap();
    let weak = Arc::downgrade(&permit);

    (PERMIT.sync_scope(Some(permit), work), weak)
}
