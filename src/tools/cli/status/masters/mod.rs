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

/// Warn about certificates that expire in fewer days than this.
pub(super) const EXPIRY_WARNING_DAYS: i64 = 30;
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
    /// Advice on an unfinished rotation or a recent extension of the CA.
    pub ca_notice: Option<String>,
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
            ca_notice: members["caNotice"].as_str().map(str::to_owned),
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

    /// Whether a leader is known and runs its controllers, every master is ready, and the store accepts new objects.
    pub fn is_healthy(&self) -> bool {
        self.leader_row().is_some_and(|leader| !leader.controllers_down)
            && self.lines.iter().all(MasterLine::is_ready)
            && !self.lines.iter().flat_map(|line| line.row.backups.iter().flatten()).any(|backup| backup.overdue)
            && self.store.as_ref().is_none_or(|store| !store.full)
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

        for MasterLine { row, .. } in &self.lines {
            if let Some(reason) = row.error.as_ref().or(row.reason.as_ref().filter(|reason| !reason.is_empty())) {
                text.push_str(&format!("{}: {reason}\n", row.name));
            }

            text.push_str(&unreachable_advice(row));
            text.push_str(&expiry_notice(&row.name, row.certificate_days));
            text.push_str(&self.level_notice(row));
            if row.controllers_down {
                let name = &row.name;
                text.push_str(&format!(
                    "{name}: is the leader, but its scheduler and controllers are not running; see its log, and transfer leadership with `raftsman members transfer`\n"
                ));
            }
            for warning in &row.warnings {
                // It may quote a webhook or a policy.
                text.push_str(&format!("{}: {}\n", row.name, warning.replace(char::is_control, " ")));
            }
        }

        text.extend(self.store.iter().map(StoreUsage::text));
        text.push_str(&crate::backup::status_text(self.lines.iter().map(|line| &line.row)));
        text
    }

    /// A notice if this master holds the cluster level below that of the others.
    fn level_notice(&self, row: &MemberRow) -> String {
        let name = &row.name;
        let highest = self.lines.iter().filter_map(|line| line.row.level).max().unwrap_or_default();
        match (row.level, self.level) {
            // The level has risen without this master, and the others warn if it runs.
            (Some(level), Some(cluster)) if u64::from(level) < cluster => String::new(),
            (Some(level), _) if level < highest => format!(
                "{name}: the cluster stays at level {level} while this master's binary supports no higher level or is capped (`levelAtMost`, --level-at-most or RAFTSMAN_LEVEL_AT_MOST); others have {highest}\n"
            ),
            // A host without a role is not a member, so the masters do not wait for it.
            (None, Some(level)) if level < u64::from(highest) && !row.role.is_empty() => format!(
                "{name}: the cluster stays at level {level} until this master reports its level; others have {highest}. Start it, or run `raftsman members remove {name}`\n"
            ),
            _ => String::new(),
        }
    }
}

/// Troubleshooting advice for a master that did not report its status.
fn unreachable_advice(row: &MemberRow) -> String {
    let Some((_, port)) = row.address.rsplit_once(':').filter(|_| row.error.is_some()) else { return String::new() };
    format!(
        "{}: run `systemctl status raftsman` there; if it is running, check that TCP port {port} is open between the masters in both directions\n",
        row.name
    )
}

/// The CERTIFICATE cell.
pub(super) fn format_days(left: Option<i64>) -> String {
    left.map_or_else(|| "-".to_owned(), |days| format!("{days} days"))
}

/// A notice if the certificate has expired or expires soon.
pub(super) fn expiry_notice(host: &str, left: Option<i64>) -> String {
    match left.filter(|days| *days < EXPIRY_WARNING_DAYS) {
        None => String::new(),
        Some(days) if days < 0 => {
            format!("{host}: certificate has expired; renew it with `raftsman pki renew {host}`\n")
        }
        Some(days) => {
            format!("{host}: certificate expires in {days} days; renew it with `raftsman pki renew {host}`\n")
        }
    }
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

    fn is_ready(&self) -> bool {
        self.row.ready == Some(true)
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
                _ => FakeResponse::Hang,
            }
        };
        let survivor = fake.server(script).await;

        let code = crate::status::run(&fake.target(&[survivor.address]), false).await.unwrap();
        assert_eq!(code, ExitCode::FAILURE);

        let requests = survivor.requests.lock().unwrap();
        assert!(requests.iter().all(|line| line.contains(MEMBERS_PATH) || line.contains(STATUS_PATH)), "{requests:?}");
    }

    #[test]
    fn prints_problems_below_table() {
        let golden = "Leader: m1, term 7, cluster level 3\n\nMASTER   ADDRESS         READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE\nm1       10.0.0.1:6444   yes         leader   0     90        40         v0.3.0    12 days       5.0 GB (50%)\nm2       10.0.0.2:6444   no answer   voter    -     -         -          -         -             -\nm1: certificate expires in 12 days; renew it with `raftsman pki renew m1`\nm2: no answer within 1 s\nm2: run `systemctl status raftsman` there; if it is running, check that TCP port 6444 is open between the masters in both directions\n";
        assert_eq!(masters().text(), golden);
        assert!(!masters().is_healthy());
        let none = Masters::from_responses(&json!({ "members": [] }), &Value::Null);
        assert!(none.text().starts_with("Leader: none") && !none.is_healthy());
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
        assert!(no_quorum.text().starts_with(expected) && !no_quorum.is_healthy(), "{}", no_quorum.text());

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
    fn a_filling_store_and_stopped_controllers_are_reported() {
        let build = |used: u64, full: bool, down: bool| {
            let leader = json!({
                "id": 1, "name": "m1", "role": "leader", "voter": true, "ready": true, "controllersDown": down,
                "warnings": ["the scheduled backup failed: no\u{1b} space"],
            });
            let store = json!({ "usedBytes": used << 20, "quotaBytes": 100 << 20, "full": full, "lowDisks": ["m1"] });
            let masters =
                Masters::from_responses(&json!({ "leader": 1, "members": [leader], "store": store }), &Value::Null);
            (masters.text(), masters.is_healthy())
        };

        let (text, healthy) = build(10, false, false);
        assert!(healthy && text.ends_with("\nStore: 10.0 of 100.0 MiB (10%)\n"), "{text}");
        assert!(text.contains("m1: the scheduled backup failed: no  space\n") && text.contains("m1: the store's disk"));

        let (text, healthy) = build(80, false, false);
        assert!(healthy && text.contains("(80%); at 100% new objects are refused"), "{text}");

        let (text, healthy) = build(100, true, false);
        assert!(!healthy && text.contains("(100%); new objects are refused"), "{text}");

        let (text, healthy) = build(10, false, true);
        assert!(!healthy && text.contains("controllers are not running"), "{text}");
    }

    #[test]
    fn names_master_that_holds_level_back() {
        let mut masters = masters();
        let held = |masters: &Masters| masters.text().lines().filter(|line| line.contains("stays")).count();

        masters.lines[0].row.level = Some(2);
        assert_eq!(held(&masters), 0);

        masters.level = Some(1);
        masters.lines[1].row.level = Some(1);
        assert!(masters.text().contains("m2: the cluster stays at level 1 while") && held(&masters) == 1);
        // The binary may support a higher level, so the notice names every way to cap it.
        for hold in ["`levelAtMost`", "--level-at-most", "RAFTSMAN_LEVEL_AT_MOST"] {
            assert!(masters.text().contains(hold), "{hold}");
        }

        masters.level = Some(2);
        assert_eq!(held(&masters), 0, "the level has risen without it");

        masters.level = Some(1);
        masters.lines[1].row.level = Some(2);
        assert_eq!(held(&masters), 0);
    }

    #[test]
    fn master_with_unreported_level_holds_level_back() {
        let mut masters = masters();
        let held = |masters: &Masters| masters.text().lines().filter(|line| line.contains("stays")).count();

        masters.lines[0].row.level = Some(2);
        masters.level = Some(1);
        let expected = "m2: the cluster stays at level 1 until this master reports its level; others have 2. Start it, or run `raftsman members remove m2`\n";
        assert!(masters.text().ends_with(expected) && held(&masters) == 1, "{}", masters.text());

        masters.line("m3").process = Some("pid 9".to_owned());
        assert_eq!(held(&masters), 1, "m3 is not a member yet");

        masters.level = Some(2);
        assert_eq!(held(&masters), 0, "no master is above the cluster level");

        masters.level = None;
        assert_eq!(held(&masters), 0, "the cluster's level is not known");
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
        let golden = "Leader: m1, term 7, cluster level 3\n\nMASTER   ADDRESS         PROCESS   READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE\nm1       10.0.0.1:6444   pid 7     yes         leader   0     90        40         v0.3.0    12 days       5.0 GB (50%)\nm2       10.0.0.2:6444   down      refused     voter    -     -         -          -         -             -\nm3       -               pid 9     no answer   -        -     -         -          -         -             -\nm1: certificate expires in 12 days; renew it with `raftsman pki renew m1`\n";
        assert_eq!(masters.text(), golden);
        assert!(!masters.is_healthy());
    }
}
