//! The masters table of `raftsman status`, for remote and local clusters. Local clusters add a process column.

mod store;

use crate::masters::MasterStatus;
use crate::members::{MEMBERS_PATH, parse_members};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftsman_api::lineage::history::NO_LEADER_ADVICE;
use raftsman_client::connect::{ClientError, Cluster, ConnectError};
use raftsman_client::member::MemberRow;
use raftsman_client::output::columns;
use raftsman_client::quorum::Quorum;
use serde_json::{Value, json};
use std::time::Duration;
use store::StoreUsage;

const STATUS_PATH: &str = "/raftsman/v1/status";
/// After a master reports lost quorum, how long to wait for another master that sees a quorum.
const QUORUM_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The state of the control plane.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Masters {
    /// Member ID of the leader, if it responds. Followers keep naming a leader that is gone.
    pub leader: Option<u64>,
    /// The masters that respond, if they are too few for a quorum.
    pub lost_quorum: Option<Quorum>,
    /// The latest term.
    pub term: u64,
    /// The cluster level: the feature level that all members' binaries support.
    pub level: Option<u64>,
    /// Store usage, if a master has listed the members.
    pub store: Option<StoreUsage>,
    /// Days until the CA certificate expires.
    pub ca_days: Option<i64>,
    /// Why the responding master is not part of a cluster.
    pub waiting: Option<String>,
    pub lines: Vec<MasterLine>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MasterLine {
    /// The member as the masters report it.
    pub row: MemberRow,
    /// Its process on this machine, if known.
    pub process: Option<String>,
    /// Readiness from a direct probe; if `None`, `row` applies.
    pub ready: Option<String>,
}

impl Masters {
    /// Queries all masters concurrently and returns the first response that sees a quorum. It is not known in advance
    /// which master is down, and a lost machine takes seconds to time out.
    ///
    /// # Errors
    /// No master responds, or they reject the request.
    pub async fn fetch(api: &Cluster) -> Result<Self, ClientError> {
        let query = |index: usize| async move {
            let (members, status) =
                futures::join!(api.masters().get_from(index, MEMBERS_PATH), api.masters().get_from(index, STATUS_PATH));
            let json = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap_or_default();
            // The rest is reported even without the cluster level.
            let status = status.map(|(_, body)| json(&body)).unwrap_or_default();
            (index, members.map(|(code, body)| (code, json(&body), status)))
        };
        let mut pending: FuturesUnordered<_> = (0..api.masters().count()).map(query).collect();

        let mut without_quorum = None;
        let mut rejection = None;
        let mut tried = Vec::new();
        loop {
            let next = match &without_quorum {
                None => pending.next().await,
                Some(_) => tokio::time::timeout(QUORUM_RESPONSE_TIMEOUT, pending.next()).await.unwrap_or_default(),
            };
            match next {
                Some((_, Ok((200, members, status)))) => match Self::from_responses(&members, &status) {
                    outsider if outsider.waiting.is_some() => without_quorum = without_quorum.or(Some(outsider)),
                    with_quorum if with_quorum.lost_quorum.is_none() => return Ok(with_quorum),
                    lost => without_quorum = Some(lost),
                },
                Some((_, Ok((_, status, _)))) => rejection = Some(ClientError::Status(Box::new(status))),
                Some((index, Err(reason))) => tried.push(format!("{}: {reason}", api.masters().name(index))),
                None => break,
            }
        }

        without_quorum.ok_or_else(|| rejection.unwrap_or_else(|| ConnectError::Unreachable { tried }.into()))
    }

    /// The state when none of these masters responds.
    pub fn unreachable(names: impl IntoIterator<Item = String>) -> Self {
        let row = |name| MemberRow { name, voter: true, error: Some(String::new()), ..MemberRow::default() };
        let rows: Vec<MemberRow> = names.into_iter().map(row).collect();
        let lines = rows
            .iter()
            .map(|row| MasterLine { row: MemberRow { error: None, ..row.clone() }, ..MasterLine::default() })
            .collect();
        Self { lost_quorum: Some(Quorum::from_rows(&rows)), lines, ..Self::default() }
    }

    /// Builds the state from one master's responses to `/raftsman/v1/members` and `/raftsman/v1/status`.
    pub(crate) fn from_responses(members: &Value, status: &Value) -> Self {
        let mut rows = parse_members(members);
        let leader = rows.iter().find(|row| members["leader"] == row.id && row.error.is_none());
        // A leader reports ready only if a quorum has recently acknowledged it.
        let leader_ready = leader.is_some_and(|leader| leader.ready == Some(true));
        let lost_quorum = Some(Quorum::from_rows(&rows)).filter(|quorum| quorum.is_lost() && !leader_ready);
        let leader = leader.filter(|_| lost_quorum.is_none()).map(|leader| leader.id);

        for former in rows.iter_mut().filter(|row| row.role == "leader" && Some(row.id) != leader) {
            former.role = if former.voter { "voter" } else { "learner" }.to_owned();
        }

        Self {
            leader,
            lost_quorum,
            store: serde_json::from_value(members["store"].clone()).ok(),
            ca_days: members["members"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|row| row["authorityDays"].as_i64())
                .min(),
            waiting: members["waiting"].as_str().map(|reason| reason.replace(char::is_control, " ")),
            term: members["term"].as_u64().unwrap_or_default(),
            level: status["clusterLevel"].as_u64(),
            lines: rows.into_iter().map(|row| MasterLine { row, ..MasterLine::default() }).collect(),
        }
    }

    /// The line of the named master, added if missing. During a replacement, that of the new master, which has the
    /// higher ID.
    pub fn line(&mut self, name: &str) -> &mut MasterLine {
        let named = self.lines.iter().enumerate().filter(|(_, line)| line.row.name == name);
        let index = match named.max_by_key(|(_, line)| line.row.id) {
            Some((index, _)) => index,
            None => {
                self.lines.push(MasterLine {
                    row: MemberRow { name: name.to_owned(), ..MemberRow::default() },
                    ..MasterLine::default()
                });
                self.lines.len() - 1
            }
        };

        &mut self.lines[index]
    }

    /// The message for a cluster without a leader; `None` if it has one.
    pub(crate) fn why_no_leader(&self) -> Option<String> {
        match (self.leader_row(), &self.lost_quorum) {
            (Some(_), _) => None,
            (None, Some(quorum)) => Some(format!("no leader: {quorum}")),
            (None, None) => {
                Some("no leader, although a quorum of masters responds: check the connectivity between them".to_owned())
            }
        }
    }

    /// Machine-readable output.
    pub fn json(&self) -> Value {
        let lines = self.lines.iter().map(|line| {
            let mut row = json!(line.row);
            if let Some(process) = &line.process {
                row["process"] = json!(process);
            }
            row
        });

        json!({
            "leader": self.leader_row().map(|leader| &leader.name),
            "term": self.term,
            "clusterLevel": self.level,
            "store": self.store,
            "waiting": self.waiting,
            "caDays": self.ca_days,
            "masters": lines.collect::<Vec<_>>(),
        })
    }

    fn leader_row(&self) -> Option<&MemberRow> {
        self.lines.iter().map(|line| &line.row).find(|row| Some(row.id) == self.leader)
    }

    /// Human-readable output.
    pub fn text(&self) -> String {
        let level = self.level.map(|level| format!(", cluster level {level}")).unwrap_or_default();
        let waiting = self.waiting.as_deref().unwrap_or_default();
        let mut text = match (self.leader_row(), &self.lost_quorum) {
            _ if !waiting.is_empty() => format!("Leader: none; {waiting}\n\n"),
            (Some(leader), _) => format!("Leader: {}, term {}{level}\n\n", leader.name, self.term),
            (None, Some(quorum)) => format!("Leader: none; {quorum}\n\n"),
            (None, None) => {
                "Leader: none. A quorum responds; if none is elected soon, check connectivity between the masters.\n\n"
                    .to_owned()
            }
        };

        let processes = self.lines.iter().any(|line| line.process.is_some());
        let head = ["READY", "ROLE", "LAG", "APPLIED", "REVISION", "VERSION", "CERTIFICATE", "DISK FREE"];
        let front = ["MASTER", "ADDRESS"].into_iter().chain(processes.then_some("PROCESS"));
        let mut all: Vec<Vec<String>> = vec![front.chain(head).map(str::to_owned).collect()];
        all.extend(self.lines.iter().map(|line| line.cells(processes)));
        text.push_str(&columns(&all));

        if waiting.is_empty() && self.leader_row().is_none() {
            text.push_str(&format!("{NO_LEADER_ADVICE}\n"));
        }

        text.extend(self.store.iter().map(StoreUsage::text));
        text.push_str(&crate::backup::status_text(self.lines.iter().map(|line| &line.row)));
        text
    }
}

/// The CERTIFICATE cell.
pub(super) fn format_days(left: Option<i64>) -> String {
    left.map_or_else(|| "-".to_owned(), |days| format!("{days} days"))
}

impl MasterLine {
    /// Applies a direct probe of the master, which is newer than what the other masters report.
    pub fn update_from_probe(&mut self, probe: &MasterStatus) {
        self.ready = Some(probe.readiness());
        self.row.ready = Some(probe.is_ready());
        self.row.applied = probe.applied().or(self.row.applied);
        self.row.revision = probe.revision().or(self.row.revision);
        // The READY cell already shows why the probe failed.
        self.row.error = None;
    }

    fn cells(&self, processes: bool) -> Vec<String> {
        let row = &self.row;
        let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };

        let ready = match (&self.ready, row.ready) {
            (Some(readiness), _) => readiness.as_str(),
            (None, Some(true)) => "yes",
            (None, Some(false)) => "no",
            (None, None) => "no answer",
        };
        let disk = match (row.disk_free, row.disk_total) {
            (Some(free), Some(total)) if total > 0 => {
                format!("{:.1} GB ({}%)", free as f64 / 1e9, free.saturating_mul(100) / total)
            }
            _ => "-".to_owned(),
        };

        let front = [row.name.clone(), text(&row.address)].into_iter();
        let process = processes.then(|| text(self.process.as_deref().unwrap_or_default()));
        let rest = [
            ready.to_owned(),
            text(&row.role_text()),
            number(row.lag),
            number(row.applied),
            number(row.revision),
            row.version.as_ref().map_or_else(|| "-".to_owned(), |version| format!("v{version}")),
            format_days(row.certificate_days),
            disk,
        ];

        front.chain(process).chain(rest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::masters::tests::{down_master, ready_master};
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
    use std::process::ExitCode;

    fn masters() -> Masters {
        let members = json!({ "leader": 1, "term": 7, "members": [
            { "id": 1, "name": "m1", "address": "10.0.0.1:6444", "role": "leader", "voter": true, "lag": 0, "ready": true,
              "version": "0.3.0", "applied": 90, "revision": 40, "certificateDays": 12, "diskFree": 5_000_000_000u64,
              "diskTotal": 10_000_000_000u64 },
            { "id": 2, "name": "m2", "address": "10.0.0.2:6444", "role": "voter", "voter": true,
              "error": "no answer within 1 s" },
        ]});
        Masters::from_responses(&members, &json!({ "clusterLevel": 3 }))
    }

    #[tokio::test]
    async fn skips_quorum_reads_when_quorum_is_lost() {
        let fake = FakeCluster::new();
        let script = |line: &str| {
            let mut rows = [1, 2, 3].map(|id| json!({ "id": id, "name": format!("m{id}"), "voter": true }));
            rows.iter_mut().skip(1).for_each(|row| row["error"] = "no answer within 1 s".into());
            match line {
                _ if line.contains(MEMBERS_PATH) => {
                    FakeResponse::Json(200, json!({ "leader": 2, "term": 7, "members": rows }).to_string())
                }
                _ if line.contains(STATUS_PATH) => FakeResponse::Json(200, "{}".to_owned()),
                _ if line.contains("/raftsman/v1/problems") => FakeResponse::Json(404, "{}".to_owned()),
                _ => FakeResponse::Hang,
            }
        };
        let survivor = fake.server(script).await;

        let code = crate::status::run(&fake.target(&[survivor.address]), &Default::default()).await.unwrap();
        assert_eq!(code, ExitCode::FAILURE);

        let requests = survivor.requests.lock().unwrap();
        assert!(requests.iter().all(|line| line.contains("/raftsman/v1/") || line.contains("/readyz")), "{requests:?}");
    }

    #[test]
    fn prints_the_leader_and_a_table() {
        let golden = "Leader: m1, term 7, cluster level 3\n\nMASTER   ADDRESS         READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE\nm1       10.0.0.1:6444   yes         leader   0     90        40         v0.3.0    12 days       5.0 GB (50%)\nm2       10.0.0.2:6444   no answer   voter    -     -         -          -         -             -\n";
        assert_eq!(masters().text(), golden);
        let none = Masters::from_responses(&json!({ "members": [] }), &Value::Null);
        assert!(none.text().starts_with("Leader: none"));
    }

    #[test]
    fn names_masters_to_start_instead_of_lost_leader() {
        let row = |id: u64, error: Option<&str>| {
            let row = json!({ "id": id, "name": format!("m{id}"), "voter": true, "ready": error.is_none() && id == 1 });
            error.map_or(row.clone(), |error| json!({ "error": error, "id": id, "name": row["name"], "voter": true }))
        };
        let build = |rows: [Value; 3]| {
            Masters::from_responses(&json!({ "leader": 2, "term": 7, "members": rows }), &Value::Null)
        };
        let gone = Some("no answer within 1 s");

        let no_quorum = build([row(1, None), row(2, gone), row(3, gone)]);
        let expected = "Leader: none; 1 of 3 voting masters reachable (m1), quorum requires 2: start m2 or m3\n";
        assert!(no_quorum.text().starts_with(expected), "{}", no_quorum.text());

        let voting = build([row(1, None), row(2, gone), row(3, None)]);
        assert!(
            voting.text().starts_with("Leader: none. A quorum") && voting.lost_quorum.is_none(),
            "{}",
            voting.text()
        );
    }

    #[test]
    fn no_row_says_leader_when_there_is_none() {
        let row = |id: u64, role: &str| json!({ "id": id, "name": format!("m{id}"), "role": role, "voter": true });
        let mut rows = [row(1, "leader"), row(2, "voter"), row(3, "voter")];
        rows.iter_mut().skip(1).for_each(|row| row["error"] = "no answer within 1 s".into());
        let masters = Masters::from_responses(&json!({ "leader": 1, "members": rows }), &Value::Null);
        assert!(masters.text().starts_with("Leader: none") && !masters.text().contains("leader"), "{}", masters.text());
    }

    #[test]
    fn shows_how_full_the_store_is() {
        let store = json!({ "usedBytes": 10 << 20, "quotaBytes": 100 << 20 });
        let text = Masters::from_responses(&json!({ "members": [], "store": store }), &Value::Null).text();

        assert!(text.ends_with("\nStore: 10.0 of 100.0 MiB (10%)\n"), "{text}");
    }

    #[test]
    fn name_selects_the_replacement() {
        let mut masters = masters();
        let row = MemberRow { id: 9, name: "m1".to_owned(), ..MemberRow::default() };
        masters.lines.push(MasterLine { row, ..MasterLine::default() });
        assert_eq!(masters.line("m1").row.id, 9);
    }

    #[test]
    fn local_masters_show_process_and_probe_result() {
        let mut masters = masters();
        masters.line("m1").process = Some("pid 7".to_owned());
        masters.line("m1").update_from_probe(&ready_master(1, 7, Some(1)));
        masters.line("m2").process = Some("down".to_owned());
        masters.line("m2").update_from_probe(&down_master());
        masters.line("m3").process = Some("pid 9".to_owned());
        let golden = "Leader: m1, term 7, cluster level 3\n\nMASTER   ADDRESS         PROCESS   READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE\nm1       10.0.0.1:6444   pid 7     yes         leader   0     90        40         v0.3.0    12 days       5.0 GB (50%)\nm2       10.0.0.2:6444   down      refused     voter    -     -         -          -         -             -\nm3       -               pid 9     no answer   -        -     -         -          -         -             -\n";
        assert_eq!(masters.text(), golden);
    }
}
