//! Linearizability workload: reads, writes and compare-and-swap on ConfigMaps used as registers, by clients of every
//! master.

use super::{Context, NAMESPACE, Workload};
use crate::invariants::{Action, Event, MaybeKnown, Observation, Operation};
use crate::lab::ApiResult;
use crate::record::{RequestError, Stream};
use anyhow::Result;
use async_trait::async_trait;
use http::Method;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of registers.
const KEYS: usize = 4;
/// Clients are bound to one master, so that a hung master does not block the others' clients.
const CLIENTS_PER_MASTER: usize = 2;
/// The pause between two operations of a client, because the test machine may have only two CPUs.
const OPERATION_INTERVAL: Duration = Duration::from_millis(60);

/// Each client remembers the value and `resourceVersion` that it last saw of each register.
#[derive(Default)]
pub(super) struct Registers {
    members: Mutex<BTreeMap<String, u64>>,
}

/// What a register holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) value: u64,
    revision: u64,
}

impl Contents {
    pub(super) fn of(object: &Value) -> Option<Self> {
        let value = object["data"]["v"].as_str()?.parse().ok()?;
        let revision = object["metadata"]["resourceVersion"].as_str()?.parse().ok()?;

        Some(Self { value, revision })
    }
}

fn path(key: &str) -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{key}")
}

fn object(key: &str, value: u64, version: Option<u64>) -> Value {
    let mut object = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": key, "namespace": NAMESPACE, "labels": { "chaos": "register" } },
        "data": { "v": value.to_string() },
    });
    if let Some(version) = version {
        object["metadata"]["resourceVersion"] = json!(version.to_string());
    }
    object
}

enum RegisterOp {
    Read,
    Put(u64),
    Swap(Option<u64>, u64),
}

/// What a response says about an operation.
#[derive(Debug, Default, PartialEq)]
struct Interpretation {
    /// To be recorded; `None` if the operation certainly had no effect.
    action: Option<Action>,
    /// What the client now knows.
    observed: Option<Contents>,
    error: Option<String>,
}

fn interpret(op: &RegisterOp, response: &ApiResult) -> Interpretation {
    let completed = |action, observed| Interpretation { action: Some(action), observed, error: None };
    let failed = |action| Interpretation { action, observed: None, error: Some(response.describe()) };

    match (op, response) {
        (RegisterOp::Read, ApiResult::Response(200, object)) => match Contents::of(object) {
            Some(contents) => completed(Action::Read { found: Some(contents.value) }, Some(contents)),
            None => {
                Interpretation { error: Some("an object without its value".to_owned()), ..Interpretation::default() }
            }
        },
        (RegisterOp::Read, ApiResult::Response(404, _)) => completed(Action::Read { found: None }, None),
        (RegisterOp::Read, _) => failed(None),
        (RegisterOp::Put(value), ApiResult::Response(200 | 201, object)) => {
            let Some(Contents { revision, .. }) = Contents::of(object) else { return failed(None) };
            let action = Action::Put { value: *value, revision: MaybeKnown::Known(revision) };
            completed(action, Some(Contents { value: *value, revision }))
        }
        (RegisterOp::Swap(expected, value), ApiResult::Response(200 | 201, object)) => {
            let Some(Contents { revision, .. }) = Contents::of(object) else { return failed(None) };
            let action =
                Action::Swap { expected: *expected, value: Some(*value), revision: MaybeKnown::Known(Some(revision)) };
            completed(action, Some(Contents { value: *value, revision }))
        }
        // A conflict is a valid result of a swap.
        (RegisterOp::Swap(expected, value), ApiResult::Response(409, _)) => {
            let action = Action::Swap { expected: *expected, value: Some(*value), revision: MaybeKnown::Known(None) };
            completed(action, None)
        }
        // The register does not exist yet.
        (RegisterOp::Put(_), ApiResult::Response(404, _)) => Interpretation::default(),
        // Neither a put that ended in a conflict nor an unsent request was applied.
        (RegisterOp::Put(_), ApiResult::Response(409, _)) | (_, ApiResult::NotSent(_)) => failed(None),
        // Anything else may have been applied, or may still be.
        (RegisterOp::Put(value), _) => failed(Some(Action::Put { value: *value, revision: MaybeKnown::Unknown })),
        (RegisterOp::Swap(expected, value), _) => {
            failed(Some(Action::Swap { expected: *expected, value: Some(*value), revision: MaybeKnown::Unknown }))
        }
    }
}

impl Registers {
    async fn client(&self, c: &Context, master: usize, number: u64) {
        let mut rng = c.rng(number);
        let mut known: BTreeMap<String, Contents> = BTreeMap::new();

        while !c.is_stopped() {
            let key = format!("r-{}", rng.random_range(0..KEYS));
            let op = match (rng.random_range(0..10), known.get(&key)) {
                (0..4, _) => RegisterOp::Read,
                (4..6, _) => RegisterOp::Put(c.unique_value()),
                (_, Some(contents)) => RegisterOp::Swap(Some(contents.value), c.unique_value()),
                (_, None) => RegisterOp::Swap(None, c.unique_value()),
            };
            let version = known.get(&key).map(|contents| contents.revision);

            let invoked = c.now();
            let response = match &op {
                RegisterOp::Read => c.api.request(master, Method::GET, &path(&key), None).await,
                RegisterOp::Put(value) => {
                    c.api.request(master, Method::PUT, &path(&key), Some(&object(&key, *value, None))).await
                }
                RegisterOp::Swap(Some(_), value) => {
                    c.api.request(master, Method::PUT, &path(&key), Some(&object(&key, *value, version))).await
                }
                RegisterOp::Swap(None, value) => {
                    let all = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
                    c.api.request(master, Method::POST, &all, Some(&object(&key, *value, None))).await
                }
            };
            let returned = c.now();

            let Interpretation { action, observed, error } = interpret(&op, &response);
            match observed {
                Some(observed) => {
                    known.insert(key.clone(), observed);
                }
                // The remembered value is stale.
                None => {
                    known.remove(&key);
                }
            }

            let stream = if matches!(op, RegisterOp::Read) { Stream::Read } else { Stream::Write };
            c.record_client_request(
                response.was_sent().then_some(number),
                stream,
                c.api.name(master),
                invoked,
                error.as_deref().map(RequestError::from_message),
            );

            if let Some(action) = action {
                let member = self.members.lock().get(c.api.name(master)).copied().unwrap_or(master as u64);
                // An operation without a result may still take effect later.
                let returned = error.is_none().then_some(returned);
                c.record_event(Observation::Operation(Operation {
                    client: number,
                    member,
                    key,
                    invoked,
                    returned,
                    action,
                }));
            }

            c.pause(OPERATION_INTERVAL * c.request_pause_factor).await;
        }
    }
}

#[async_trait]
impl Workload for Registers {
    fn name(&self) -> &'static str {
        "registers"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        for master in 0..c.api.names().len() {
            let status = c.api.get(master, "/raftsman/v1/status").await?;
            if let Some(member) = status["member"].as_u64() {
                self.members.lock().insert(c.api.name(master).to_owned(), member);
            }
        }
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        // Wait for all watchers to start, so that each sees every acknowledged write.
        let watching = |event: &Event| matches!(event.observation, Observation::Watching { .. });
        while !c.is_stopped()
            && c.record.lock().events.iter().filter(|event| watching(event)).count() < c.api.names().len()
        {
            c.pause(Duration::from_millis(20)).await;
        }
        let masters = c.api.names().len().max(1);
        let client = |number: usize| self.client(c, number % masters, number as u64);
        futures::future::join_all((0..CLIENTS_PER_MASTER * masters).map(client)).await;
        Ok(())
    }

    /// Records each master's final view, so that they can be compared.
    async fn finish(&self, c: &Context) -> Result<()> {
        for master in 0..c.api.names().len() {
            let list = format!("/api/v1/namespaces/{NAMESPACE}/configmaps?labelSelector=chaos%3Dregister");
            let list = c.api.get(master, &list).await?;

            let revision = list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
            let named =
                |object: &Value| Some((object["metadata"]["name"].as_str()?.to_owned(), Contents::of(object)?.value));
            let content = list["items"].as_array().into_iter().flatten().filter_map(named).collect();
            if let Some(revision) = revision {
                c.record_event(Observation::View { member: master as u64, revision, content });
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interprets_responses_conservatively() {
        let response_with = |code| ApiResult::Response(code, object("r-0", 5, Some(9)));
        let put = RegisterOp::Put(5);
        let swap = RegisterOp::Swap(Some(4), 5);

        let revision = MaybeKnown::Known(9);
        assert_eq!(interpret(&put, &response_with(200)).action, Some(Action::Put { value: 5, revision }));
        let lost = Action::Swap { expected: Some(4), value: Some(5), revision: MaybeKnown::Known(None) };
        assert_eq!(
            interpret(&swap, &response_with(409)),
            Interpretation { action: Some(lost), ..Interpretation::default() }
        );

        // The write may still be applied.
        for response in [ApiResult::Unknown("late".to_owned()), response_with(503), response_with(504)] {
            assert_eq!(
                interpret(&put, &response).action,
                Some(Action::Put { value: 5, revision: MaybeKnown::Unknown }),
                "{response:?}"
            );
        }

        assert_eq!(interpret(&put, &ApiResult::NotSent("refused".to_owned())).action, None);
        assert_eq!(interpret(&RegisterOp::Read, &ApiResult::Unknown("late".to_owned())).action, None);
        assert_eq!(interpret(&RegisterOp::Read, &response_with(404)).action, Some(Action::Read { found: None }));
    }
}
