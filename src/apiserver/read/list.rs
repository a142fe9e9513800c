//! List requests: choosing the revision to read at, and pagination.

use super::Filter;
use super::token::ContinueToken;
use crate::write::{Target, store_error};
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_state::store::Store;
use raftsman_state::{Object, ObjectName, Table, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for a revision that this master does not have yet.
const REVISION_WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Upstream's message for an expired continue token.
const TOO_OLD: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// The raw query parameters of a list request.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListQuery {
    /// `limit`; 0 means unlimited.
    pub limit: usize,
    /// `continue`.
    pub token: String,
    /// `resourceVersion`.
    pub resource_version: String,
    /// `resourceVersionMatch`.
    pub resource_version_match: String,
    /// The current time, RFC 3339.
    pub now: String,
}

/// One page of a list.
#[derive(Debug)]
pub(crate) struct ListPage {
    pub items: Vec<Arc<Object>>,
    /// `metadata.resourceVersion`.
    pub revision: u64,
    /// `metadata.continue`, if there is more.
    pub token: Option<String>,
    /// `metadata.remainingItemCount`, if it is known.
    pub remaining: Option<usize>,
}

/// A list error, with the `metadata` of its `Status`.
#[derive(Debug)]
pub(crate) struct ListError {
    pub status: Status,
    /// Holds a fresh continue token if the page has expired.
    pub metadata: Value,
}

impl From<Status> for ListError {
    fn from(status: Status) -> Self {
        Self { status, metadata: json!({}) }
    }
}

/// The state that a list reads.
enum ReadAt {
    /// The view's current state.
    Latest(View),
    /// The view, rolled back to a revision.
    Exact(View, u64),
}

/// Returns a view at `revision` or newer.
///
/// # Errors
///
/// 504 if this master does not reach it in time.
pub(crate) async fn wait_for_revision(store: &dyn Store, revision: u64) -> Result<View, Status> {
    let view = store.view();
    if view.revision() >= revision {
        return Ok(view);
    }
    store.at_least(revision, REVISION_WAIT_TIMEOUT).await.map_err(|error| store_error(&error))
}

/// Lists one page of a collection.
///
/// # Errors
///
/// 400 or 422 for an inconsistent query, 410 for a compacted revision, 504 for a revision that this master has not
/// reached.
pub(crate) async fn list(
    store: &dyn Store,
    target: &Target,
    filter: &Filter,
    query: &ListQuery,
) -> Result<ListPage, ListError> {
    let token = if query.token.is_empty() { None } else { Some(ContinueToken::decode(&query.token)?) };
    let after = token.as_ref().map(ContinueToken::last);
    if let (Some(token), Some(last)) = (&token, &after)
        && token.is_too_old(&query.now)
    {
        return Err(expired_page(last));
    }
    let (table, revision) = match resolve_revision(store, query, token.as_ref()).await? {
        ReadAt::Latest(view) => (view.table(&target.resource()).cloned().unwrap_or_default(), view.revision()),
        ReadAt::Exact(view, revision) => match view.table_at(&target.resource(), revision) {
            Ok(table) => (table, revision),
            Err(compacted) => match &after {
                Some(last) => return Err(expired_page(last)),
                None => {
                    return Err(Status::expired(format!(
                        "The resourceVersion for the provided list is too old: {compacted}"
                    ))
                    .into());
                }
            },
        },
    };
    let started_at = token.as_ref().and_then(ContinueToken::started_at).unwrap_or(&query.now);
    Ok(page(&table, (revision, started_at), target, filter, query.limit, after.as_ref()))
}

async fn resolve_revision(
    store: &dyn Store,
    query: &ListQuery,
    token: Option<&ContinueToken>,
) -> Result<ReadAt, Status> {
    let given = query.resource_version.as_str();
    if let Some(token) = token {
        if !matches!(given, "" | "0") {
            return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
        }
        return match token.revision() {
            Some(revision) => Ok(ReadAt::Exact(wait_for_revision(store, revision).await?, revision)),
            None => Ok(ReadAt::Latest(store.read().await.map_err(|error| store_error(&error))?)),
        };
    }
    let forbidden = |message: &str| {
        let cause = Cause::forbidden("resourceVersionMatch", message);
        Err(Status::invalid("meta.k8s.io", "ListOptions", "", vec![cause]))
    };
    let exact = match (query.resource_version_match.as_str(), given) {
        ("" | "NotOlderThan", "0") => {
            return Ok(ReadAt::Latest(store.recent().await.map_err(|error| store_error(&error))?));
        }
        ("", "") => {
            return Ok(ReadAt::Latest(store.read().await.map_err(|error| store_error(&error))?));
        }
        (_, "") => {
            return forbidden("resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        ("Exact", "0") => {
            return forbidden("resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
        ("Exact", _) => true,
        // Without `resourceVersionMatch`, a list with a limit is exact.
        ("", _) => query.limit > 0,
        ("NotOlderThan", _) => false,
        (other, _) => {
            let cause = Cause::not_supported("resourceVersionMatch", other, &["Exact", "NotOlderThan"]);
            return Err(Status::invalid("meta.k8s.io", "ListOptions", "", vec![cause]));
        }
    };
    let revision: u64 = given
        .parse()
        .map_err(|_| Status::bad_request(format!("invalid resource version {given:?}: it must be a number")))?;
    let view = wait_for_revision(store, revision).await?;
    Ok(if exact { ReadAt::Exact(view, revision) } else { ReadAt::Latest(view) })
}

fn expired_page(last: &ObjectName) -> ListError {
    let token = ContinueToken::inconsistent(last).encode();
    ListError { status: Status::expired(TOO_OLD), metadata: json!({ "continue": token }) }
}

fn page(
    table: &Table,
    (revision, started_at): (u64, &str),
    target: &Target,
    filter: &Filter,
    limit: usize,
    after: Option<&ObjectName>,
) -> ListPage {
    let namespace = if target.namespace.is_empty() { filter.namespace() } else { Some(target.namespace.as_str()) };
    if let (Some(name), true) = (filter.name(), namespace.is_some() || !target.info().namespaced) {
        // At most one object can match, so look it up instead of scanning.
        let found = table.get(namespace.unwrap_or(""), name).filter(|object| filter.matches(object));
        let items = if after.is_some() { Vec::new() } else { found.cloned().into_iter().collect() };
        return ListPage { items, revision, token: None, remaining: None };
    }
    let mut matching = table.list(namespace, after).filter(|object| filter.matches(object));
    if limit == 0 {
        return ListPage { items: matching.cloned().collect(), revision, token: None, remaining: None };
    }
    let items: Vec<Arc<Object>> = matching.by_ref().take(limit).cloned().collect();
    let more = items.len() == limit && matching.next().is_some();
    let (mut token, mut remaining) = (None, None);
    if more && let Some(last) = items.last() {
        token = Some(ContinueToken::new(revision, started_at, &last.key.object).encode());
        remaining = filter.is_everything().then(|| 1 + matching.count());
    }
    ListPage { items, revision, token, remaining }
}
