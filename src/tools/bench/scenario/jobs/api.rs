//! Requests by object, waits for their effects, and the removal of what a job created.

use super::objects::{JOB_LABEL, NAMESPACE, collection_of, has_condition, name_of, path_of};
use crate::api::ApiClient;
use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

pub(super) const JSON: &str = "application/json";
pub(super) const MERGE_PATCH: &str = "application/merge-patch+json";
pub(super) const APPLY_PATCH: &str = "application/apply-patch+yaml";

const CONCURRENT_REQUESTS: usize = 16;
/// How long an effect may take.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(120);
const FIRST_POLL_DELAY: Duration = Duration::from_millis(4);
const MAX_POLL_DELAY: Duration = Duration::from_millis(500);

/// What controllers and commands create in the jobs' namespace, owners first.
const DERIVED: [(&str, &str); 12] = [
    ("apis/apps/v1", "deployments"),
    ("apis/apps/v1", "statefulsets"),
    ("apis/apps/v1", "replicasets"),
    ("apis/apps/v1", "controllerrevisions"),
    ("api/v1", "services"),
    ("api/v1", "endpoints"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("api/v1", "pods"),
    ("api/v1", "configmaps"),
    ("api/v1", "secrets"),
    ("api/v1", "serviceaccounts"),
    ("api/v1", "events"),
];

/// Excludes the objects that the namespace has from the start.
const NOT_BUILT_IN: &str =
    "fieldSelector=metadata.name!%3Ddefault,metadata.name!%3Dkube-root-ca.crt,metadata.name!%3Dkubernetes";

/// An administrator's connection. Requests are not retried, so that a failure is never measured as work.
pub(super) struct Api {
    pub(super) client: ApiClient,
    /// The collections in which objects were created, in the order of their first use.
    collections: RefCell<Vec<String>>,
}

impl Api {
    pub(super) fn new(client: ApiClient) -> Self {
        Self { client, collections: RefCell::default() }
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.client.get(path).await?)?)
    }

    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> anyhow::Result<Value> {
        let response = self.client.call(method, path, content_type, body.to_string().into()).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.send(Method::POST, path, JSON, body).await
    }

    pub(super) async fn create(&self, object: &Value) -> anyhow::Result<Value> {
        self.remember(object);
        self.post(&collection_of(object), object).await
    }

    /// Creates the objects with the numbers from 0 to `count`.
    pub(super) async fn create_all(&self, count: usize, object: impl Fn(usize) -> Value) -> anyhow::Result<()> {
        let create = async |number| self.create(&object(number)).await.map(drop);
        stream::iter(0..count).map(create).buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
    }

    /// Server-side apply.
    pub(super) async fn apply(&self, object: &Value) -> anyhow::Result<Value> {
        self.remember(object);
        self.send(Method::PATCH, &format!("{}?fieldManager=bench&force=true", path_of(object)), APPLY_PATCH, object)
            .await
    }

    pub(super) async fn merge(&self, object: &Value, patch: &Value) -> anyhow::Result<Value> {
        self.send(Method::PATCH, &path_of(object), MERGE_PATCH, patch).await
    }

    pub(super) async fn delete(&self, object: &Value) -> anyhow::Result<()> {
        self.client.call(Method::DELETE, &path_of(object), JSON, Bytes::new()).await.map(drop)
    }

    /// Creates a CRD that [`Self::remove_objects`] keeps.
    pub(super) async fn install_crd(&self, crd: &Value) -> anyhow::Result<()> {
        let mut crd = crd.clone();
        crd["metadata"]["labels"] = json!({});

        self.post(&collection_of(&crd), &crd).await?;
        self.wait_until(&crd, |crd| has_condition(crd, "Established")).await.map(drop)
    }

    /// Waits until the object exists and meets the condition, and returns it.
    pub(super) async fn wait_until(&self, object: &Value, is_met: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let mut items = self.wait_for_list(&selecting(object), |items| items.iter().any(&is_met)).await?;
        items.pop().context("the list is empty")
    }

    pub(super) async fn wait_until_gone(&self, object: &Value) -> anyhow::Result<()> {
        self.wait_for_list(&selecting(object), <[Value]>::is_empty).await.map(drop)
    }

    /// Waits until the items of a list, whose path has a query, meet the condition. It watches, because polling would
    /// charge a slower system for more requests.
    pub(super) async fn wait_for_list(
        &self,
        list: &str,
        is_met: impl Fn(&[Value]) -> bool,
    ) -> anyhow::Result<Vec<Value>> {
        let wait = async {
            loop {
                if let Some(items) = self.list_and_watch(list, &is_met).await? {
                    return Ok(items);
                }
                sleep(MAX_POLL_DELAY).await;
            }
        };

        let result = timeout(EFFECT_TIMEOUT, Box::pin(wait)).await;
        result.with_context(|| format!("{list} did not reach the expected state within {EFFECT_TIMEOUT:?}"))?
    }

    /// Returns `None` if the watch ends first.
    async fn list_and_watch(
        &self,
        list: &str,
        is_met: &dyn Fn(&[Value]) -> bool,
    ) -> anyhow::Result<Option<Vec<Value>>> {
        let mut response = self.get(list).await?;
        let mut items: Vec<Value> = serde_json::from_value(response["items"].take())?;
        if is_met(&items) {
            return Ok(Some(items));
        }

        let revision = response["metadata"]["resourceVersion"].as_str().context("a list has no resourceVersion")?;
        let mut watch = self.watch(list, revision).await?;
        while let Some(mut event) = watch.next().await? {
            let object = event["object"].take();
            items.retain(|item| name_of(item) != name_of(&object));

            match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => items.push(object),
                Some("DELETED") => {}
                _ => break,
            }
            if is_met(&items) {
                return Ok(Some(items));
            }
        }

        Ok(None)
    }

    /// Watches a list, whose path has a query, from a revision.
    pub(super) async fn watch(&self, list: &str, revision: &str) -> anyhow::Result<Watch> {
        let body = self.client.get_stream(&format!("{list}&watch=true&resourceVersion={revision}")).await?;
        Ok(Watch { body, buffer: BytesMut::new() })
    }

    fn remember(&self, object: &Value) {
        let collection = collection_of(object);
        let mut collections = self.collections.borrow_mut();
        if !collections.contains(&collection) {
            collections.push(collection);
        }
    }

    /// Deletes what was created here or derived from it, and waits until it is gone.
    pub(super) async fn remove_objects(&self) -> anyhow::Result<()> {
        let created = self.collections.take().into_iter().rev();
        let derived = DERIVED.iter().map(|(group, resource)| format!("/{group}/namespaces/{NAMESPACE}/{resource}"));
        let collections: Vec<String> = created.chain(derived).collect();

        // A controller can still create an object for an owner that was just deleted, so the last pass must find none.
        eventually("the removal of all objects", async || {
            let mut removed = 0;
            for collection in &collections {
                removed += self.empty(collection).await?;
            }
            Ok(removed == 0)
        })
        .await
    }

    /// Returns the number of objects that there were.
    async fn empty(&self, collection: &str) -> anyhow::Result<usize> {
        let list = if collection.contains("/namespaces/") {
            format!("{collection}?{NOT_BUILT_IN}")
        } else {
            format!("{collection}?labelSelector={JOB_LABEL}")
        };
        let response = self.get(&list).await?;
        let items = items_of(&response);

        let delete = async |item: &Value| {
            let path = format!("{collection}/{}?gracePeriodSeconds=1", name_of(item));
            let (code, body) = self.client.request(Method::DELETE, &path, JSON, Bytes::new()).await?;
            // Its owner's deletion, or an earlier pass, may have been first.
            let is_done = code.is_success() || matches!(code, StatusCode::NOT_FOUND | StatusCode::CONFLICT);
            ensure!(is_done, "DELETE {path}: {code}: {}", String::from_utf8_lossy(&body));
            Ok(())
        };
        let deletions = stream::iter(items).map(delete).buffer_unordered(CONCURRENT_REQUESTS);
        deletions.try_collect::<()>().await?;

        Ok(items.len())
    }
}

/// The events of a watch.
pub(super) struct Watch {
    body: hyper::body::Incoming,
    buffer: BytesMut,
}

impl Watch {
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Value>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return Ok(Some(serde_json::from_slice(&self.buffer.split_to(end + 1))?));
            }

            let Some(frame) = self.body.frame().await else { return Ok(None) };
            if let Ok(data) = frame?.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }
}

/// The list that holds only this object.
pub(super) fn selecting(object: &Value) -> String {
    format!("{}?fieldSelector=metadata.name%3D{}", collection_of(object), name_of(object))
}

pub(super) fn items_of(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Polls for an effect that cannot be watched. The delay doubles, so that a wait costs few requests.
pub(super) async fn eventually(
    effect: &str,
    has_happened: impl AsyncFn() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + EFFECT_TIMEOUT;
    let mut delay = FIRST_POLL_DELAY;

    while !has_happened().await? {
        ensure!(Instant::now() < deadline, "waited {EFFECT_TIMEOUT:?} in vain for {effect}");
        sleep(delay).await;
        delay = (delay * 2).min(MAX_POLL_DELAY);
    }

    Ok(())
}
