//! Noticing that too few masters run: each that is left waits for the others, and would let every request wait with it.

use crate::connect::error::ConnectError;
use crate::connect::masters::Masters;
use crate::masters::Quorum;
use serde_json::Value;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// What takes longer than this makes us ask whether the masters are well.
const EARLY: Duration = Duration::from_millis(700);
/// Within this, a master that is well answers something small.
const WELL: Duration = Duration::from_secs(2);
/// How often nobody may say anything before that counts: a long way is no outage.
const SILENT_ROUNDS: u32 = 2;
/// What a master knows by itself.
const OWN: &str = "/raftsman/v1/status";
/// A read that needs a majority.
const SMALL: &str = "/api/v1/namespaces/default";

/// A code and a body, or why there is none.
type Reply = Result<(u16, Vec<u8>), String>;

/// One round of asking all masters: once it is over, what each said to [`SMALL`] and to [`OWN`].
pub(super) type Inquiry = watch::Receiver<Option<Vec<(Reply, Reply)>>>;

impl Masters {
    /// Ends when it is certain that no master can serve us, with the reason; never, if one can.
    pub(super) async fn cannot_serve(self: &Arc<Self>, writes: bool) -> ConnectError {
        // A command's first requests may be slow and still be answered, as discovery is: the next one does not wait anew.
        if self.inquiry.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_none_or(is_over) {
            sleep(EARLY).await;
        }
        let mut silent = 0;
        loop {
            let said = self.inquire().wait_for(Option::is_some).await.ok().and_then(|said| said.clone());
            let said = said.unwrap_or_default();
            // A refusal is an answer, too.
            if said.iter().any(|(small, _)| small.as_ref().is_ok_and(|(code, _)| *code < 500)) {
                // So the request is only slow.
                return std::future::pending().await;
            }
            let statuses = said.iter().filter_map(|(_, own)| own.as_ref().ok());
            let statuses: Vec<Value> = statuses
                .filter_map(|(code, body)| serde_json::from_slice(body).ok().filter(|_| *code == 200))
                .collect();
            match Quorum::of(&statuses) {
                Some(quorum) if quorum.is_lost() => return ConnectError::NoMajority { quorum, writes },
                // They vote, or start, or do not reach one another: the request may still succeed.
                Some(_) => silent = 0,
                None => silent += 1,
            }
            if silent == SILENT_ROUNDS {
                let reasons = said.iter().enumerate().filter_map(|(at, (_, own))| Some((at, own.as_ref().err()?)));
                let tried = reasons.map(|(at, reason)| format!("{}: {reason}", self.name(at))).collect();
                return ConnectError::Unreachable { tried };
            }
            sleep(EARLY).await;
        }
    }

    /// The round that is under way, or a new one. It goes on when the request that began it has its answer.
    fn inquire(self: &Arc<Self>) -> Inquiry {
        let mut held = self.inquiry.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(under_way) = held.as_ref().filter(|inquiry| !is_over(inquiry)) {
            return under_way.clone();
        }
        let ((tell, inquiry), masters) = (watch::channel(None), Arc::clone(self));
        tokio::spawn(async move {
            let masters = &masters;
            let one = |at| async move { tokio::join!(masters.within(at, SMALL), masters.within(at, OWN)) };
            tell.send_replace(Some(futures::future::join_all((0..masters.known()).map(one)).await));
        });
        held.insert(inquiry).clone()
    }

    async fn within(&self, at: usize, path: &str) -> Reply {
        match timeout(WELL, self.ask(at, path)).await {
            Ok(answer) => answer.map_err(|reason| reason.to_string()),
            Err(_) => Err("no answer".to_owned()),
        }
    }
}

fn is_over(inquiry: &Inquiry) -> bool {
    inquiry.borrow().is_some()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::connect::Failure;
    use crate::connect::fake::{Answer, Fake};
    use http::Method;
    use serde_json::json;
    use std::time::Instant;

    /// The one master that is left of three: it knows what it knows, and whatever needs the others waits.
    fn alone(line: &str) -> Answer {
        if !line.contains(OWN) {
            return Answer::Silence;
        }
        let members: Vec<Value> =
            (1..=3).map(|id| json!({ "id": id, "name": format!("m{id}"), "voter": true })).collect();
        Answer::Json(200, json!({ "member": 1, "term": 4, "leader": 2, "members": members }).to_string())
    }

    #[tokio::test]
    async fn who_is_left_alone_is_named_soon_with_what_to_start() {
        let fake = Fake::new();
        let left = fake.server(alone).await;
        let gone = [fake.server(|_| Answer::Silence).await, fake.server(|_| Answer::Silence).await];
        let cluster = fake.cluster(&[gone[0].address, left.address, gone[1].address]).await;
        let body = json!({});
        let begun = Instant::now();
        let (read, written) = tokio::join!(
            cluster.read("/api/v1/pods"),
            cluster.write(Method::POST, "/api/v1/namespaces", "application/json", &body)
        );
        assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
        let says = "only m1 answers, and 2 are needed: start m2 or m3";
        for (answer, may_be_done) in [(read, false), (written, true)] {
            let error = answer.unwrap_err();
            assert!(matches!(error, Failure::Connect(ConnectError::NoMajority { .. })), "{error}");
            let text = error.to_string();
            assert!(text.contains(says) && text.contains("may still be done") == may_be_done, "{text}");
        }
    }

    #[tokio::test]
    async fn a_request_after_a_slow_one_goes_by_what_was_asked_for_that() {
        use futures::FutureExt as _;
        let fake = Fake::new();
        let left = fake.server(alone).await;
        let cluster = fake.cluster(&[left.address]).await;
        let mut begun = cluster.masters().inquire();
        let mut next = std::pin::pin!(cluster.masters().cannot_serve(false));
        assert!(futures::poll!(&mut next).is_pending());
        begun.wait_for(Option::is_some).await.unwrap();
        assert!(matches!(next.now_or_never(), Some(ConnectError::NoMajority { .. })), "it asks all over again");
    }

    #[tokio::test]
    async fn a_slow_answer_of_a_master_that_is_well_is_waited_for() {
        let fake = Fake::new();
        let well =
            fake.server(|line| if line.contains(SMALL) { Answer::Json(404, "{}".to_owned()) } else { alone(line) });
        let cluster = fake.cluster(&[well.await.address]).await;
        assert!(timeout(EARLY * 2, cluster.masters().cannot_serve(false)).await.is_err());
    }
}
