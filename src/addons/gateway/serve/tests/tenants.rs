//! Limits of tenants.

use crate::plan::testing::TENANT;
use crate::serve::testing::{CATCH_ALL_INGRESS, FakePod, send, start_proxy};
use http::Request;
use std::time::Duration;

#[tokio::test]
async fn tenant_at_its_request_limit_leaves_room_for_another() {
    let pod = FakePod::echo().await;
    let proxy = start_proxy(&format!("{}{CATCH_ALL_INGRESS}", TENANT.replace("shop", "default")), &[&pod]);
    let capacity = proxy.shared.routing().table.budget.requests;

    for (busy, expected) in [("default", 503), ("shop", 200)] {
        let slots: Vec<_> = std::iter::from_fn(|| proxy.shared.tenant_slots.acquire(busy, capacity)).collect();

        assert_eq!(slots.len(), 384);
        assert_eq!(send(&proxy, Request::get("/"), "").await.status(), expected);
    }
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn tenant_without_room_for_idle_connections_is_still_served() {
    let pod = FakePod::echo().await;
    let proxy = start_proxy(&format!("{}{CATCH_ALL_INGRESS}", TENANT.replace("shop", "default")), &[&pod]);
    let share = proxy.shared.routing().idle_share("default").unwrap();
    let take_all = || std::iter::from_fn(|| share.acquire()).collect::<Vec<_>>();

    let slots = take_all();
    let limit = slots.len();
    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), 200);
    drop(slots);

    assert_eq!(send(&proxy, Request::get("/"), "").await.status(), 200);
    assert_eq!(take_all().len(), limit - 1, "the pooled connection counts");

    proxy.stop(Duration::from_secs(5)).await;
}
