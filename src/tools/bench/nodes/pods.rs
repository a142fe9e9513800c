//! The pods of one simulated agent, and the reports about them. No I/O.

use super::objects::{LocalPod, Metadata, Pod, Stage};
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{Answer, EventReport, PodGone, PodReport};
use std::collections::HashMap;

/// The agent's next action.
#[derive(Debug)]
pub(super) enum Output {
    Send(Message),
    /// To be answered with [`Pods::start`] or [`Pods::token_failed`].
    FetchToken(Metadata),
}

/// The progress of the request that completes a pod's stage: for its token, or its last report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    /// With the sequence number of the report; 0 for a token.
    Sent(u64),
    Failed,
    Done,
}

struct Entry {
    local: LocalPod,
    request: Request,
}

pub(super) struct Pods {
    node: u32,
    sends_events: bool,
    /// By UID.
    entries: HashMap<String, Entry>,
    serial: u32,
    sequence: u64,
    pub(super) output: Vec<Output>,
}

impl Pods {
    pub(super) fn new(node: u32, sends_events: bool) -> Self {
        Self { node, sends_events, entries: HashMap::new(), serial: 0, sequence: 0, output: Vec::new() }
    }

    pub(super) fn put(&mut self, pod: Pod) {
        let uid = pod.metadata.uid.clone();
        let is_deleting = pod.metadata.deletion_timestamp.is_some();
        let stage = self.entries.get(&uid).map(|entry| entry.local.stage);

        if stage.is_none() {
            self.serial += 1;
            let local = LocalPod::new(pod, self.node, self.serial);
            self.entries.insert(uid.clone(), Entry { local, request: Request::Done });
        }

        if is_deleting && stage != Some(Stage::Stopped) {
            self.enter(&uid, Stage::Stopped);
        } else if stage.is_none() {
            self.enter(&uid, Stage::Creating);
        }
    }

    pub(super) fn delete(&mut self, namespace: &str, name: &str) {
        self.entries.retain(|_, entry| {
            let metadata = &entry.local.pod.metadata;
            metadata.name != name || metadata.namespace != namespace
        });
    }

    /// The pod's token has arrived.
    pub(super) fn start(&mut self, uid: &str) {
        if self.entries.get(uid).is_some_and(|entry| entry.local.stage == Stage::Creating) {
            self.enter(uid, Stage::Running);
        }
    }

    pub(super) fn token_failed(&mut self, uid: &str) {
        if let Some(entry) = self.entries.get_mut(uid).filter(|entry| entry.local.stage == Stage::Creating) {
            entry.request = Request::Failed;
        }
    }

    pub(super) fn answer(&mut self, answer: &Answer) {
        self.entries.retain(|_, entry| {
            if entry.request != Request::Sent(answer.sequence) {
                return true;
            }
            entry.request = if answer.error.is_empty() { Request::Done } else { Request::Failed };
            !answer.gone
        });
    }

    pub(super) fn retry_failed(&mut self) {
        self.retry(|request| request == Request::Failed);
    }

    /// For a new stream: also repeats the requests that got no response.
    pub(super) fn retry_unfinished(&mut self) {
        self.retry(|request| request != Request::Done);
    }

    fn retry(&mut self, is_due: impl Fn(Request) -> bool) {
        let due = self.entries.iter().filter(|(_, entry)| is_due(entry.request));
        let due: Vec<String> = due.map(|(uid, _)| uid.clone()).collect();
        for uid in due {
            self.report(&uid);
        }
    }

    fn enter(&mut self, uid: &str, stage: Stage) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.local.stage = stage;
        if self.sends_events {
            for (reason, message) in entry.local.events() {
                let regarding = entry.local.reference().to_string().into();
                let event = EventReport { regarding, r#type: "Normal".into(), reason: reason.into(), message };
                self.output.push(Output::Send(Message::Event(event)));
            }
        }
        self.report(uid);
    }

    fn report(&mut self, uid: &str) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let metadata = entry.local.pod.metadata.clone();

        self.sequence += 1;
        let report = PodReport {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
            status: entry.local.status().to_string().into(),
            sequence: self.sequence,
        };
        self.output.push(Output::Send(Message::Pod(report)));

        entry.request = match entry.local.stage {
            Stage::Creating => {
                self.output.push(Output::FetchToken(metadata));
                Request::Sent(0)
            }
            Stage::Running => Request::Sent(self.sequence),
            Stage::Stopped => {
                self.sequence += 1;
                let Metadata { namespace, name, uid, .. } = metadata;
                self.output.push(Output::Send(Message::Gone(PodGone {
                    namespace,
                    name,
                    uid,
                    sequence: self.sequence,
                })));
                Request::Sent(self.sequence)
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(deleted_at: Option<&str>) -> Pod {
        let metadata = json!({ "namespace": "a", "name": "p", "uid": "u", "deletionTimestamp": deleted_at });
        serde_json::from_value(json!({ "metadata": metadata, "spec": { "containers": [{ "name": "c" }] } })).unwrap()
    }

    fn take_output(pods: &mut Pods) -> Vec<String> {
        let describe = |output| match output {
            Output::FetchToken(_) => "token".to_owned(),
            Output::Send(Message::Event(event)) => event.reason,
            Output::Send(Message::Gone(_)) => "gone".to_owned(),
            Output::Send(Message::Pod(report)) => {
                serde_json::from_slice::<Value>(&report.status).unwrap()["phase"].as_str().unwrap().to_owned()
            }
            other => panic!("{other:?}"),
        };
        pods.output.drain(..).map(describe).collect()
    }

    #[test]
    fn reports_each_stage_once() {
        let mut pods = Pods::new(0, true);
        pods.put(pod(None));
        pods.put(pod(None));
        assert_eq!(take_output(&mut pods), ["Pending", "token"]);
        pods.start("u");
        assert_eq!(take_output(&mut pods), ["Pulled", "Created", "Started", "Running"]);
        pods.put(pod(Some("now")));
        pods.put(pod(Some("now")));
        pods.start("u");
        assert_eq!(take_output(&mut pods), ["Killing", "Succeeded", "gone"]);
    }

    #[test]
    fn repeats_a_report_until_it_is_applied() {
        let mut pods = Pods::new(0, false);
        pods.put(pod(None));
        pods.start("u");
        pods.output.clear();

        pods.retry_failed();
        assert!(pods.output.is_empty());
        pods.retry_unfinished();
        assert_eq!(take_output(&mut pods), ["Running"]);

        pods.answer(&Answer { sequence: 3, error: "no leader".into(), gone: false });
        pods.retry_failed();
        assert_eq!(take_output(&mut pods), ["Running"]);

        pods.answer(&Answer { sequence: 4, ..Answer::default() });
        pods.retry_unfinished();
        assert!(pods.output.is_empty());
    }
}
