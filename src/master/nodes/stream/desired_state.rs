//! The direction to the node: a first sync of its desired state, and then the changes.

use super::{OutboundSender, Resume, send};
use crate::Router;
use crate::feed::{Feed, POD_NODE, synced};
use crate::router::Route;
use crate::shared::{Lagged, Subscription};
use raftsman_proto::v1::master_message::Message as Down;
use raftsman_proto::v1::{ClusterLevel, MasterList, MasterMessage, PoliciesFollow, Welcome};
use raftsman_state::View;
use raftsman_state::level::cluster_level;
use raftsman_state::store::{Members, Store};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SemaphorePermit, watch};
use tonic::Status;

/// A node that reads its first sync more slowly continues without its permit.
pub(super) const SYNC_PERMIT_TIMEOUT: Duration = Duration::from_millis(250);

/// Sends the desired state: a first sync, then incremental changes.
pub(super) async fn send_state(
    store: &dyn Store,
    router: &Arc<Router>,
    mut masters: watch::Receiver<Arc<Members>>,
    mut feed: Feed,
    resume: Resume,
    out: &OutboundSender,
) -> Status {
    let closed = || Status::cancelled("the node closed the stream");

    // The first sync takes its view after these registrations, so they need no earlier changes.
    let mut route = router.join(feed.node(), u64::MAX).with_policies();
    let mut shared = router.shared.subscribe();

    let mut level = router.level.subscribe();
    let mut health = store.health();
    let welcome = welcome(&store.view(), &masters.borrow_and_update());
    let policies_follow = MasterMessage { message: Some(Down::PoliciesFollow(PoliciesFollow {})) };
    let mut greeting = vec![welcome, policies_follow];
    greeting.extend(level_message(cluster_level(&store.view())));
    if !send_all(out, greeting).await {
        return closed();
    }

    let (first, permit) = first_sync(store, router, &route, &mut feed, &mut shared, resume).await;
    if !send_first_sync(out, first, permit).await {
        return closed();
    }

    let mut messages = Vec::new();
    loop {
        if !send_all(out, messages).await {
            return closed();
        }

        let watch_changes = feed.take_watch_changes();
        route.update_keys(watch_changes.gained, watch_changes.lost, feed.cursor());

        let unchanged = tokio::select! {
            Ok(()) = masters.changed() => {
                let list = Down::Masters(master_list(&masters.borrow_and_update()));
                messages = vec![MasterMessage { message: Some(list) }];
                continue;
            }
            Ok(()) = level.changed() => {
                messages = level_message(*level.borrow_and_update()).into_iter().collect();
                continue;
            }
            unchanged = route.wait_for_change() => Some(unchanged),
            () = shared.changed() => None,
            unready = health.wait_for(|health| !health.ready) => {
                return Status::unavailable(unready.map_or_else(|_| "stopping".to_owned(), |health| health.reason.clone()));
            }
        };

        let next = match unchanged {
            Some(unchanged) => {
                feed.skip_to(unchanged);
                let view = store.view();
                router.index_policies(&view).await;
                own_changes(&view, &route, &mut feed, &mut shared)
            }
            None => shared_changes(&feed, &mut shared),
        };
        messages = match next {
            Ok(messages) => messages,
            Err(status) => return status,
        };
    }
}

/// Computes the first sync. Nodes take turns, except those with a pod change that they have not seen.
async fn first_sync<'a>(
    store: &dyn Store,
    router: &'a Router,
    route: &Route,
    feed: &mut Feed,
    shared: &mut Subscription<'_>,
    resume: Resume,
) -> (Vec<MasterMessage>, Option<SemaphorePermit<'a>>) {
    let has_unseen_pod = store.view().by_index(POD_NODE, feed.node()).any(|pod| pod.revision > resume.revision);
    let permit = tokio::select! {
        permit = router.sync_permits.acquire() => permit.ok(),
        _ = route.wait_for_change() => None,
        () = std::future::ready(()), if has_unseen_pod => None,
    };

    if permit.is_some() {
        // Lets the tasks that are already runnable go first.
        tokio::task::yield_now().await;
    }

    let view = store.view();
    router.index_policies(&view).await;
    feed.set_policy_updates(route.policies(&view));

    let mut messages = shared.snapshot(&view, &resume.bucket_digests);
    messages.extend(feed.full(&view));
    (messages, permit)
}

pub(super) async fn send_first_sync(
    out: &OutboundSender,
    messages: Vec<MasterMessage>,
    permit: Option<SemaphorePermit<'_>>,
) -> bool {
    let mut sending = std::pin::pin!(send_all(out, messages));
    if let Ok(is_open) = tokio::time::timeout(SYNC_PERMIT_TIMEOUT, sending.as_mut()).await {
        return is_open;
    }
    drop(permit);
    sending.await
}

/// The changes that concern this node, preceded by the batches that it has not received.
fn own_changes(
    view: &View,
    route: &Route,
    feed: &mut Feed,
    shared: &mut Subscription<'_>,
) -> Result<Vec<MasterMessage>, Status> {
    feed.set_policy_updates(route.policies(view));

    let own = feed.step(view).map_err(|compacted| Status::aborted(format!("connect again: {compacted}")))?;
    if own.is_empty() {
        return Ok(own);
    }

    let mut messages = shared.read_with_services(view).map_err(lagged)?;
    messages.extend(own);
    Ok(messages)
}

fn shared_changes(feed: &Feed, shared: &mut Subscription<'_>) -> Result<Vec<MasterMessage>, Status> {
    let mut messages = shared.read().map_err(lagged)?;
    if !messages.is_empty() {
        messages.push(synced(feed.cursor()));
    }
    Ok(messages)
}

fn lagged(_: Lagged) -> Status {
    Status::aborted("connect again: the node reads its stream too slowly")
}

pub(crate) fn welcome(view: &View, members: &Members) -> MasterMessage {
    let MasterList { masters, voters } = master_list(members);
    let welcome = Welcome { epoch: view.epoch(), masters, voters, origin: crate::lineage::origin(view) };

    MasterMessage { message: Some(Down::Welcome(welcome)) }
}

/// `None` until a leader has set the level.
pub(super) fn level_message(level: u32) -> Option<MasterMessage> {
    (level > 0).then_some(MasterMessage { message: Some(Down::ClusterLevel(ClusterLevel { level })) })
}

fn master_list(members: &Members) -> MasterList {
    let addresses = members.all.iter().map(|member| member.address.clone()).collect();
    let voters = members.all.iter().filter(|member| member.voter).count();
    MasterList { masters: addresses, voters: u32::try_from(voters).unwrap_or(u32::MAX) }
}

async fn send_all(out: &OutboundSender, messages: Vec<MasterMessage>) -> bool {
    for message in messages {
        if !send(out, message).await {
            return false;
        }
    }
    true
}
