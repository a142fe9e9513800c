//! The masters, as they say themselves. One table for a cluster anywhere and for one on this machine, whose hosts have
//! processes, too.

mod store;

use crate::connect::{Cluster, ConnectError, Failure};
use crate::masters::{Quorum, Seen};
use crate::members::{PATH, Row, rows};
use crate::output::columns;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use std::time::Duration;
use store::StoreUsage;

/// A certificate that ends sooner (days) is spoken of.
const SOON: i64 = 30;
/// Where a master says what it knows.
const STATUS: &str = "/raftsman/v1/status";
/// So long another master may take to know better than the first that sees too few of them.
const BETTER: Duration = Duration::from_millis(500);

/// The masters together: who leads, and what they agreed on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Masters {
    /// Member id of the leader, if it answers: the others go on naming one that is gone.
    pub leader: Option<u64>,
    /// Who answers, if those are too few.
    pub lost: Option<Quorum>,
    /// The newest term.
    pub term: u64,
    /// What all members' programs can do.
    pub level: Option<u64>,
    /// How full the store is; older masters do not say.
    pub store: Option<StoreUsage>,
    /// Each.
    pub lines: Vec<Line>,
}

/// One master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line {
    /// What the masters say of it.
    pub row: Row,
    /// Its process on this machine, where that is known.
    pub process: Option<String>,
    /// Whether it takes requests, where it was asked by itself; else `row` tells.
    pub ready: Option<String>,
}

impl Masters {
    /// Asks all masters what they know of one another, and takes the first answer of one that sees enough of them: which is down
    /// is not known before, and a machine that is gone says nothing for seconds.
    ///
    /// # Errors
    /// None answers, or they refuse.
    pub async fn ask(api: &Cluster) -> Result<Self, Failure> {
        let one = |at: usize| async move {
            let (members, status) = futures::join!(api.masters().ask(at, PATH), api.masters().ask(at, STATUS));
            let json = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap_or_default();
            // Without its level the rest is told all the same.
            let status = status.map(|(_, body)| json(&body)).unwrap_or_default();
            (at, members.map(|(code, body)| (code, json(&body), status)))
        };
        let mut asked: FuturesUnordered<_> = (0..api.masters().known()).map(one).collect();
        let (mut few, mut refusal, mut tried) = (None, None, Vec::new());
        loop {
            let next = match &few {
                None => asked.next().await,
                Some(_) => tokio::time::timeout(BETTER, asked.next()).await.unwrap_or_default(),
            };
            match next {
                Some((_, Ok((200, members, status)))) => match Self::of(&members, &status) {
                    enough if enough.lost.is_none() => return Ok(enough),
                    lost => few = Some(lost),
                },
                Some((_, Ok((_, status, _)))) => refusal = Some(Failure::Status(Box::new(status))),
                Some((at, Err(reason))) => tried.push(format!("{}: {reason}", api.masters().name(at))),
                None => break,
            }
        }
        few.ok_or_else(|| refusal.unwrap_or_else(|| ConnectError::Unreachable { tried }.into()))
    }

    /// None of these masters answers.
    pub fn silent(names: impl IntoIterator<Item = String>) -> Self {
        let row = |name| Row { name, voter: true, error: Some(String::new()), ..Row::default() };
        let rows: Vec<Row> = names.into_iter().map(row).collect();
        let lines =
            rows.iter().map(|row| Line { row: Row { error: None, ..row.clone() }, ..Line::default() }).collect();
        Self { lost: Some(Quorum::of_rows(&rows)), lines, ..Self::default() }
    }

    /// From one master's answers at `/raftsman/v1/members` and `/raftsman/v1/status`.
    pub(crate) fn of(members: &Value, status: &Value) -> Self {
        let mut rows = rows(members);
        let leader = rows.iter().find(|row| members["leader"] == row.id && row.error.is_none());
        // A leader that has just been heard by enough of them says that it is ready.
        let serves = leader.is_some_and(|leader| leader.ready == Some(true));
        let lost = Some(Quorum::of_rows(&rows)).filter(|quorum| quorum.is_lost() && !serves);
        let leader = leader.filter(|_| lost.is_none()).map(|leader| leader.id);
        for former in rows.iter_mut().filter(|row| row.role == "leader" && Some(row.id) != leader) {
            former.role = if former.voter { "voter" } else { "learner" }.to_owned();
        }
        Self {
            leader,
            lost,
            store: serde_json::from_value(members["store"].clone()).ok(),
            term: members["term"].as_u64().unwrap_or_default(),
            level: status["clusterLevel"].as_u64(),
            lines: rows.into_iter().map(|row| Line { row, ..Line::default() }).collect(),
        }
    }

    /// The line of a master by its name; a new one for what no master knows of.
    pub fn line(&mut self, name: &str) -> &mut Line {
        let at = match self.lines.iter().position(|line| line.row.name == name) {
            Some(at) => at,
            None => {
                self.lines.push(Line { row: Row { name: name.to_owned(), ..Row::default() }, ..Line::default() });
                self.lines.len() - 1
            }
        };
        &mut self.lines[at]
    }

    /// A leader is known and runs its controllers, every master is ready, and the store takes new objects.
    pub fn are_well(&self) -> bool {
        self.leading().is_some_and(|leader| !leader.controllers_down)
            && self.lines.iter().all(Line::is_ready)
            && self.store.as_ref().is_none_or(|store| !store.full)
    }

    /// The message for a cluster without a leader; `None` if it has one.
    pub(crate) fn why_no_leader(&self) -> Option<String> {
        match (self.leading(), &self.lost) {
            (Some(_), _) => None,
            (None, Some(quorum)) => Some(format!("no master leads: {quorum}")),
            (None, None) => {
                Some("no master leads, although enough answer: check that they reach one another".to_owned())
            }
        }
    }

    /// As programs read it.
    pub fn json(&self) -> Value {
        let lines = self.lines.iter().map(|line| {
            let mut row = json!(line.row);
            if let Some(process) = &line.process {
                row["process"] = json!(process);
            }
            row
        });
        json!({
            "leader": self.leading().map(|leader| &leader.name),
            "term": self.term,
            "clusterLevel": self.level,
            "store": self.store,
            "masters": lines.collect::<Vec<_>>(),
        })
    }

    fn leading(&self) -> Option<&Row> {
        self.lines.iter().map(|line| &line.row).find(|row| Some(row.id) == self.leader)
    }

    /// As people read it.
    pub fn text(&self) -> String {
        let level = self.level.map(|level| format!(", cluster level {level}")).unwrap_or_default();
        let mut text = match (self.leading(), &self.lost) {
            (Some(leader), _) => format!("Leader: {}, term {}{level}\n\n", leader.name, self.term),
            (None, Some(quorum)) => format!("Leader: none; {quorum}\n\n"),
            (None, None) => {
                "Leader: none. Enough masters answer: if none leads soon, do they reach one another?\n\n".to_owned()
            }
        };
        let processes = self.lines.iter().any(|line| line.process.is_some());
        let head = ["READY", "ROLE", "LAG", "APPLIED", "REVISION", "VERSION", "CERTIFICATE", "DISK FREE"];
        let front = ["MASTER", "ADDRESS"].into_iter().chain(processes.then_some("PROCESS"));
        let mut all: Vec<Vec<String>> = vec![front.chain(head).map(str::to_owned).collect()];
        all.extend(self.lines.iter().map(|line| line.cells(processes)));
        text.push_str(&columns(&all));
        for Line { row, .. } in &self.lines {
            if let Some(why) = row.error.as_ref().or(row.reason.as_ref().filter(|why| !why.is_empty())) {
                text.push_str(&format!("{}: {why}\n", row.name));
            }
            text.push_str(&ending(&row.name, row.certificate_days));
            text.push_str(&self.holding(row));
            if row.controllers_down {
                let name = &row.name;
                text.push_str(&format!(
                    "{name}: it leads, but its scheduler and controllers are not running; see its log, and move the \
                     leadership with `raftsman members transfer`\n"
                ));
            }
            for warning in &row.warnings {
                // It may quote a webhook or a policy.
                text.push_str(&format!("{}: {}\n", row.name, warning.replace(char::is_control, " ")));
            }
        }
        text.extend(self.store.iter().map(StoreUsage::text));
        text
    }

    /// A line about who keeps the cluster's level down while others have more.
    fn holding(&self, row: &Row) -> String {
        let name = &row.name;
        let highest = self.lines.iter().filter_map(|line| line.row.level).max().unwrap_or_default();
        match (row.level, self.level) {
            (Some(level), _) if level < highest => format!(
                "{name}: the cluster stays at level {level} while its program has no more, or is held there (`levelAtMost`, \
                 --level-at-most or RAFTSMAN_LEVEL_AT_MOST); others have {highest}\n"
            ),
            // Without a role it is none of those that the masters wait for.
            (None, Some(level)) if level < u64::from(highest) && !row.role.is_empty() => format!(
                "{name}: the cluster stays at level {level} until it has said what its program can do; others have \
                 {highest}. Start it, or `raftsman members remove {name}`\n"
            ),
            _ => String::new(),
        }
    }
}

/// The cell of a certificate.
pub(super) fn days(left: Option<i64>) -> String {
    left.map_or_else(|| "-".to_owned(), |days| format!("{days} days"))
}

/// A line about a certificate that ends soon.
pub(super) fn ending(host: &str, left: Option<i64>) -> String {
    match left.filter(|days| *days < SOON) {
        None => String::new(),
        Some(days) if days < 0 => format!("{host}: its certificate has ended; `raftsman pki issue` makes a new one\n"),
        Some(days) => {
            format!("{host}: its certificate ends in {days} days; `raftsman pki issue` makes a new one\n")
        }
    }
}

impl Line {
    /// Takes what the master said when it was asked by itself: it is newer than what the others know of it.
    pub fn saw(&mut self, seen: &Seen) {
        self.ready = Some(seen.readiness());
        self.row.ready = Some(seen.is_ready());
        self.row.applied = seen.applied().or(self.row.applied);
        self.row.revision = seen.revision().or(self.row.revision);
        // Why nobody could ask it is in the cell.
        self.row.error = None;
    }

    fn is_ready(&self) -> bool {
        self.row.ready == Some(true)
    }

    fn cells(&self, processes: bool) -> Vec<String> {
        let row = &self.row;
        let some = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let ready = match (&self.ready, row.ready) {
            (Some(said), _) => said.as_str(),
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
            text(&row.role),
            some(row.lag),
            some(row.applied),
            some(row.revision),
            row.version.as_ref().map_or_else(|| "-".to_owned(), |version| format!("v{version}")),
            days(row.certificate_days),
            disk,
        ];
        front.chain(process).chain(rest).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::connect::fake::{Answer, Fake};
    use crate::masters::tests::{seen, silent};
    use std::process::ExitCode;

    fn masters() -> Masters {
        let members = json!({ "leader": 1, "term": 7, "members": [
            { "id": 1, "name": "m1", "address": "10.0.0.1:6444", "role": "leader", "voter": true, "lag": 0, "ready": true,
              "version": "0.1.0", "applied": 90, "revision": 40, "certificateDays": 12, "diskFree": 5_000_000_000u64,
              "diskTotal": 10_000_000_000u64 },
            { "id": 2, "name": "m2", "address": "10.0.0.2:6444", "role": "voter", "voter": true,
              "error": "no answer within 1 s" },
        ]});
        Masters::of(&members, &json!({ "clusterLevel": 3 }))
    }

    #[tokio::test]
    async fn without_a_majority_nothing_is_asked_that_waits_for_one() {
        let fake = Fake::new();
        let script = |line: &str| {
            let mut rows = [1, 2, 3].map(|id| json!({ "id": id, "name": format!("m{id}"), "voter": true }));
            rows.iter_mut().skip(1).for_each(|row| row["error"] = "no answer within 1 s".into());
            match line {
                _ if line.contains(PATH) => {
                    Answer::Json(200, json!({ "leader": 2, "term": 7, "members": rows }).to_string())
                }
                _ if line.contains(STATUS) => Answer::Json(200, "{}".to_owned()),
                _ => Answer::Silence,
            }
        };
        let left = fake.server(script).await;
        let ended = crate::status::run(&fake.target(&[left.address]), false).await.unwrap();
        assert_eq!(ended, ExitCode::FAILURE);
        let asked = left.asked.lock().unwrap();
        assert!(asked.iter().all(|line| line.contains(PATH) || line.contains(STATUS)), "{asked:?}");
    }

    #[test]
    fn what_is_wrong_is_said_below_the_table() {
        let golden = "\
Leader: m1, term 7, cluster level 3

MASTER   ADDRESS         READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE
m1       10.0.0.1:6444   yes         leader   0     90        40         v0.1.0    12 days       5.0 GB (50%)
m2       10.0.0.2:6444   no answer   voter    -     -         -          -         -             -
m1: its certificate ends in 12 days; `raftsman pki issue` makes a new one
m2: no answer within 1 s
";
        assert_eq!(masters().text(), golden);
        assert!(!masters().are_well());
        let none = Masters::of(&json!({ "members": [] }), &Value::Null);
        assert!(none.text().starts_with("Leader: none") && !none.are_well());
    }

    #[test]
    fn a_leader_that_is_gone_is_not_named_but_who_is_to_be_started() {
        let row = |id: u64, error: Option<&str>| {
            let row = json!({ "id": id, "name": format!("m{id}"), "voter": true, "ready": error.is_none() && id == 1 });
            error.map_or(row.clone(), |error| json!({ "error": error, "id": id, "name": row["name"], "voter": true }))
        };
        let of = |rows: [Value; 3]| Masters::of(&json!({ "leader": 2, "term": 7, "members": rows }), &Value::Null);
        let gone = Some("no answer within 1 s");
        let few = of([row(1, None), row(2, gone), row(3, gone)]);
        let says = "Leader: none; of the 3 masters that vote only m1 answers, and 2 are needed: start m2 or m3\n";
        assert!(few.text().starts_with(says) && !few.are_well(), "{}", few.text());
        let voting = of([row(1, None), row(2, gone), row(3, None)]);
        assert!(voting.text().starts_with("Leader: none. Enough") && voting.lost.is_none(), "{}", voting.text());
    }

    #[test]
    fn no_row_says_leader_when_there_is_none() {
        let row = |id: u64, role: &str| json!({ "id": id, "name": format!("m{id}"), "role": role, "voter": true });
        let mut rows = [row(1, "leader"), row(2, "voter"), row(3, "voter")];
        rows.iter_mut().skip(1).for_each(|row| row["error"] = "no answer within 1 s".into());
        let masters = Masters::of(&json!({ "leader": 1, "members": rows }), &Value::Null);
        assert!(masters.text().starts_with("Leader: none") && !masters.text().contains("leader"), "{}", masters.text());
    }

    #[test]
    fn a_filling_store_and_stopped_controllers_are_reported() {
        let of = |used: u64, full: bool, down: bool| {
            let leader = json!({
                "id": 1, "name": "m1", "role": "leader", "voter": true, "ready": true, "controllersDown": down,
                "warnings": ["the scheduled backup failed: no\u{1b} space"],
            });
            let store = json!({ "usedBytes": used << 20, "quotaBytes": 100 << 20, "full": full, "lowDisks": ["m1"] });
            let masters = Masters::of(&json!({ "leader": 1, "members": [leader], "store": store }), &Value::Null);
            (masters.text(), masters.are_well())
        };
        let (text, well) = of(10, false, false);
        assert!(well && text.ends_with("\nStore: 10.0 of 100.0 MiB (10%)\n"), "{text}");
        assert!(text.contains("m1: the scheduled backup failed: no  space\n") && text.contains("m1: the store's disk"));
        let (text, well) = of(80, false, false);
        assert!(well && text.contains("(80%); at 100% new objects are refused"), "{text}");
        let (text, well) = of(100, true, false);
        assert!(!well && text.contains("(100%); new objects are refused"), "{text}");
        let (text, well) = of(10, false, true);
        assert!(!well && text.contains("controllers are not running"), "{text}");
    }

    #[test]
    fn who_keeps_the_cluster_back_is_named() {
        let mut masters = masters();
        let held = |masters: &Masters| masters.text().lines().filter(|line| line.contains("stays")).count();
        masters.lines[0].row.level = Some(2);
        assert_eq!(held(&masters), 0);
        masters.lines[1].row.level = Some(1);
        assert!(masters.text().contains("m2: the cluster stays at level 1 while") && held(&masters) == 1);
        // The program may have more: the text names every way to hold it.
        for hold in ["`levelAtMost`", "--level-at-most", "RAFTSMAN_LEVEL_AT_MOST"] {
            assert!(masters.text().contains(hold), "{hold}");
        }
        masters.lines[1].row.level = Some(2);
        assert_eq!(held(&masters), 0);
    }

    #[test]
    fn who_has_said_nothing_keeps_the_cluster_back_too() {
        let mut masters = masters();
        let held = |masters: &Masters| masters.text().lines().filter(|line| line.contains("stays")).count();
        masters.lines[0].row.level = Some(2);
        masters.level = Some(1);
        let said = "m2: the cluster stays at level 1 until it has said what its program can do; others have 2. Start it, or \
                    `raftsman members remove m2`\n";
        assert!(masters.text().ends_with(said) && held(&masters) == 1, "{}", masters.text());
        masters.line("m3").process = Some("pid 9".to_owned());
        assert_eq!(held(&masters), 1, "m3 is no member yet");
        masters.level = Some(2);
        assert_eq!(held(&masters), 0, "the others have no more than the cluster");
        masters.level = None;
        assert_eq!(held(&masters), 0, "the cluster's level is not known");
    }

    #[test]
    fn hosts_of_this_machine_have_processes_and_are_asked_by_themselves() {
        let mut masters = masters();
        masters.line("m1").process = Some("pid 7".to_owned());
        masters.line("m1").saw(&seen(1, 7, Some(1)));
        masters.line("m2").process = Some("down".to_owned());
        masters.line("m2").saw(&silent());
        masters.line("m3").process = Some("pid 9".to_owned());
        let golden = "\
Leader: m1, term 7, cluster level 3

MASTER   ADDRESS         PROCESS   READY       ROLE     LAG   APPLIED   REVISION   VERSION   CERTIFICATE   DISK FREE
m1       10.0.0.1:6444   pid 7     yes         leader   0     90        40         v0.1.0    12 days       5.0 GB (50%)
m2       10.0.0.2:6444   down      refused     voter    -     -         -          -         -             -
m3       -               pid 9     no answer   -        -     -         -          -         -             -
m1: its certificate ends in 12 days; `raftsman pki issue` makes a new one
";
        assert_eq!(masters.text(), golden);
        assert!(!masters.are_well());
    }
}
