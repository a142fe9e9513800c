//! What the leaders have told each receiver, as a record in the store. The API does not serve it. Pure.

use super::situation::Alerts;
use raftsman_api::problems::Problem;
use raftsman_state::{Body, Compare, Key, Op, Resource, Txn, View};
use std::sync::Arc;

const RESOURCE: &str = "raftsman/alerts";

fn key(receiver: &str) -> Key {
    Key::new(&Resource::from(RESOURCE), "", receiver)
}

/// Without a readable record, the receiver is told everything again.
pub fn read(view: &View, receiver: &str) -> Alerts {
    view.get(&key(receiver)).and_then(|record| serde_json::from_slice(&record.json()).ok()).unwrap_or_default()
}

/// `None` if the record has the same alerts. Their texts change all the time, and are not worth a write.
pub fn write(view: &View, receiver: &str, told: &Alerts, term: u64) -> Option<Txn> {
    if read(view, receiver).keys().eq(told.keys()) {
        return None;
    }

    // A cause can quote a container's last output, which does not belong in a second place.
    let brief = |problem: &Problem| Problem { cause: String::new(), pods: Vec::new(), ..problem.clone() };
    let record: Alerts = told.iter().map(|(key, problem)| (key.clone(), brief(problem))).collect();

    let put =
        Op::Put { key: key(receiver), meta: Arc::default(), body: Body::plain(serde_json::to_vec(&record).ok()?) };
    Some(Txn { compares: vec![Compare::Term(term)], ops: vec![put], ..Txn::default() })
}
