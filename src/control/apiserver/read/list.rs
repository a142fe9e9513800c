//! List requests: choosing the revision to read at, and pagination.

use super::Filter;
use super::token::ContinueToken;
use crate::write::{Target, store_error};
use raftsman_apimachinery::status::Status;
use raftsman_state::store::Store;
use raftsman_state::{Object, ObjectName, Table, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for a revision that this master does not have yet.
const REVISION_WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The index of bound pods by `spec.nodeName`.
pub(crate) const POD_NODE_INDEX: &str = "pod-node";

/// A list yields to other tasks after examining this many objects.
const SCAN_BATCH_SIZE: usize = 1024;

/// Upstream's message for an expired continue token.
const TOO_OLD: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// The validated query parameters of a list request.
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
/// 400 for an inconsistent query, 410 for a compacted revision, 504 for a revision that this master has not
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

    let (table, revision, index) = match resolve_revision(store, query, token.as_ref()).await? {
        ReadAt::Latest(view) => {
            (view.table(&target.resource()).cloned().unwrap_or_default(), view.revision(), Some(view))
        }
        ReadAt::Exact(view, revision) => match view.table_at(&target.resource(), revision) {
            // The index has no history.
            Ok(table) => (table, revision, None),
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
    let candidates = candidates(&table, index.as_ref(), target, filter, after.as_ref());
    Ok(page(candidates, (revision, started_at), filter, query.limit).await)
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

    match given {
        "" => return Ok(ReadAt::Latest(store.read().await.map_err(|error| store_error(&error))?)),
        "0" => return Ok(ReadAt::Latest(store.recent().await.map_err(|error| store_error(&error))?)),
        _ => {}
    }

    let exact = match query.resource_version_match.as_str() {
        // Without `resourceVersionMatch`, a list with a limit is exact.
        "" => query.limit > 0,
        version_match => version_match == "Exact",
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

pub(super) type Candidates<'a> = Box<dyn Iterator<Item = &'a Arc<Object>> + Send + 'a>;

/// The objects that may match, in order. `index` is a view in which `table` is current.
pub(super) fn candidates<'a>(
    table: &'a Table,
    index: Option<&'a View>,
    target: &'a Target,
    filter: &'a Filter,
    after: Option<&'a ObjectName>,
) -> Candidates<'a> {
    let namespace = if target.namespace.is_empty() { filter.namespace() } else { Some(target.namespace.as_str()) };
    if let (Some(name), true) = (filter.name(), namespace.is_some() || !target.info().namespaced) {
        return Box::new(table.get(namespace.unwrap_or(""), name).filter(|_| after.is_none()).into_iter());
    }

    match (index, filter.node()) {
        (Some(view), Some(node)) if !node.is_empty() && target.is_core("pods") => {
            let resource = target.resource();
            Box::new(view.by_index(POD_NODE_INDEX, node).filter(move |pod| {
                pod.key.resource == resource
                    && namespace.is_none_or(|namespace| pod.key.namespace() == namespace)
                    && after.is_none_or(|after| pod.key.object > *after)
            }))
        }
        _ => Box::new(table.list(namespace, after)),
    }
}

async fn page(
    mut candidates: Candidates<'_>,
    (revision, started_at): (u64, &str),
    filter: &Filter,
    limit: usize,
) -> ListPage {
    let mut page = ListPage { items: Vec::new(), revision, token: None, remaining: None };
    let mut examined = 0_usize;
    while let Some(object) = candidates.next() {
        if filter.matches(object) {
            if let Some(last) = page.items.last().filter(|_| page.items.len() == limit) {
                page.token = Some(ContinueToken::new(revision, started_at, &last.key.object).encode());
                // Without a filter the candidates are a range of the table, which knows its length.
                page.remaining = filter.is_everything().then_some(1 + candidates.size_hint().0);
                break;
            }
            page.items.push(object.clone());
        }

        examined += 1;
        if examined.is_multiple_of(SCAN_BATCH_SIZE) {
            tokio::task::yield_now().await;
        }
    }

    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::Cursor;
    use raftsman_state::{Body, Key, Meta, Op, Resource, State, Txn};

    /// 300 pods in three namespaces, on ten nodes or on none.
    fn view() -> View {
        let mut state = State::default();
        for number in 0..300 {
            let node = if number % 11 == 10 { String::new() } else { format!("n{}", number % 11) };
            let mut meta = Meta { fields: [("spec.nodeName", node.as_str())].into_iter().collect(), ..Meta::default() };
            if !node.is_empty() {
                meta.index.push((POD_NODE_INDEX.into(), node.into()));
            }

            let key = Key::new(&Resource::from("pods"), ["a", "b", "c"][number % 3], &format!("p{number}"));
            let op = Op::Put { key, meta: Arc::new(meta), body: Body::plain("{}") };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        }

        state.view()
    }

    #[test]
    fn list_by_node_examines_only_matches_and_agrees_with_a_scan() {
        let view = view();
        let table = view.table(&Resource::from("pods")).unwrap();
        let middle = ObjectName { namespace: "b".into(), name: "p2".into() };

        for (namespace, after) in [("", None), ("", Some(&middle)), ("b", None), ("b", Some(&middle))] {
            for node in ["n3", "absent", ""] {
                let target = Target::named("", "v1", "pods", namespace, "").unwrap();
                let filter = Filter::parse(&*target.kind, "", &format!("spec.nodeName={node}")).unwrap();

                let scanned = candidates(table, None, &target, &filter, after);
                let expected: Vec<_> = scanned.filter(|pod| filter.matches(pod)).collect();
                let mut actual: Vec<_> = candidates(table, Some(&view), &target, &filter, after).collect();
                // Unbound pods are not indexed.
                actual.retain(|pod| !node.is_empty() || filter.matches(pod));
                assert_eq!(actual, expected, "{namespace:?} {node:?}");
                assert_eq!(actual.is_empty(), node == "absent");
            }
        }
    }

    #[test]
    fn initial_events_agree_with_a_scan() {
        let view = view();
        let selectors = ["", "spec.nodeName=n3", "spec.nodeName=", "metadata.name=p1", "metadata.namespace=b"];
        for (namespace, selector) in ["", "b"].into_iter().flat_map(|name| selectors.map(|text| (name, text))) {
            let target = Target::named("", "v1", "pods", namespace, "").unwrap();
            let filter = Filter::parse(&*target.kind, "", selector).unwrap();
            let all = view.list(&target.resource(), Some(namespace).filter(|name| !name.is_empty()));
            let expected: Vec<_> = all.filter(|pod| filter.matches(pod)).cloned().collect();
            assert!(!expected.is_empty());
            assert_eq!(Cursor::new(&target, filter, 0).initial(&view, &target), expected, "{namespace:?} {selector}");
        }
    }

    #[tokio::test]
    async fn page_counts_the_rest_without_reading_it() {
        let view = view();
        let mut read = 0;
        let pods = view.table(&Resource::from("pods")).unwrap().list(None, None).inspect(|_| read += 1);
        let page = page(Box::new(pods), (1, ""), &Filter::default(), 10).await;
        assert_eq!((page.items.len(), page.remaining, read), (10, Some(290), 11));
    }

    #[test]
    fn initial_events_of_a_node_examine_only_its_index_entries() {
        let mut state = State::default();
        // Both pods match the selector, so only a scan returns the one without an index entry.
        for (name, index) in [("indexed", vec![(POD_NODE_INDEX.into(), "n1".into())]), ("unindexed", Vec::new())] {
            let meta = Meta { fields: [("spec.nodeName", "n1")].into_iter().collect(), index, ..Meta::default() };
            let key = Key::new(&Resource::from("pods"), "x", name);
            let op = Op::Put { key, meta: Arc::new(meta), body: Body::plain("{}") };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        }

        let target = Target::named("", "v1", "pods", "", "").unwrap();
        let filter = Filter::parse(&*target.kind, "", "spec.nodeName=n1").unwrap();
        let initial_pods = Cursor::new(&target, filter, 0).initial(&state.view(), &target);
        assert_eq!(initial_pods.iter().map(|pod| pod.key.name()).collect::<Vec<_>>(), ["indexed"]);
    }
}
