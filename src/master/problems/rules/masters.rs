//! The masters, the store, the CA and the store's backups, from what the masters report.

use super::{certificate_problem, host_log, shell_word, task_notices};
use crate::Survey;
use jiff::{SignedDuration, Timestamp};
use raftsman_api::problems::{ObjectRef, Problem, Scope, describe_expiry};
use raftsman_apimachinery::value::At as _;
use serde_json::Value;

pub const QUORUM_LOST: &str = "QuorumLost";
pub const MASTER_NOT_READY: &str = "MasterNotReady";

/// Replacing the CA takes planning, so the notice starts early.
const CA_NOTICE_DAYS: i64 = 365;
const QUOTA_NOTICE_PERCENT: i64 = 80;
/// Entries are on their way all the time, so a smaller lag means nothing.
const MAX_LAG: i64 = 200;
/// For a master that can no longer store that its disk is full.
const MIN_FREE_BYTES: i64 = 16 << 20;
const DISK_NOTICE_PERCENT: i64 = 5;

/// What the master that judges knows besides the survey.
pub struct Observer<'a> {
    pub name: &'a str,
    /// Why it cannot confirm its state with a quorum, if it cannot.
    pub no_quorum: Option<&'a str>,
    pub cluster_level: u32,
    pub now: Timestamp,
}

pub fn judge(survey: &Survey, observer: &Observer<'_>) -> Vec<Problem> {
    let members = survey.members.list("members");

    let mut problems: Vec<Problem> = leadership(&survey.members, observer).into_iter().collect();
    for member in members {
        problems.extend(availability(member, observer));
        problems.extend(disk(member, survey.members.at("store")));
        problems.extend(overdue_backups(member));
        problems.extend(held_level(member, members, observer.cluster_level.into()));

        let host = master(member);
        problems.extend(task_notices(&host, member.list("warnings").iter().filter_map(Value::as_str)));
        problems.extend(member.int("certificateDays").and_then(|days| certificate_problem(host, days)));
    }

    problems.extend(store(survey.members.at("store")));
    problems.extend(ca(members, survey.ca_notice.as_deref()));
    problems
}

fn master(member: &Value) -> ObjectRef {
    ObjectRef::master(member.text("name"))
}

fn problem(reason: &str, object: ObjectRef, what: impl AsRef<str>) -> Problem {
    Problem::new(reason, Scope::Cluster, object, what)
}

fn leadership(report: &Value, observer: &Observer<'_>) -> Option<Problem> {
    let members = report.list("members");

    let Some(reason) = observer.no_quorum else {
        let has_leader = members.iter().any(|member| member.at("id") == report.at("leader") && !member.has("error"));
        let election = problem("NoLeader", ObjectRef::cluster(), "no leader responds").next("raftsman members list");
        return (!has_leader).then_some(election);
    };

    let voters = || members.iter().filter(|member| member.flag("voter"));
    let reachable = voters().filter(|member| !member.has("error")).count();
    let needed = voters().count() / 2 + 1;
    let cause = match reachable < needed && !members.is_empty() {
        true => format!("it reaches {reachable} of {} voting masters, and a quorum needs {needed}", voters().count()),
        false => reason.to_owned(),
    };

    Some(
        problem(QUORUM_LOST, ObjectRef::master(observer.name), "has no quorum")
            .cause(cause)
            .next("raftsman members list"),
    )
}

fn availability(member: &Value, observer: &Observer<'_>) -> Option<Problem> {
    let name = member.text("name");

    if member.has("error") {
        let port = member.text("address").rsplit(':').next().unwrap_or_default();
        let advice = format!("if it runs, check that TCP port {port} is open between the masters in both directions");
        let silence = member.int("lastSeenMillis").map(SignedDuration::from_millis);

        let unreachable = problem(MASTER_NOT_READY, master(member), "unreachable")
            .cause(format!("{}; {advice}", member.text("error")))
            .since(silence.and_then(|silence| observer.now.checked_sub(silence).ok()));
        return Some(unreachable.next(format!("ssh {} systemctl status raftsman", shell_word(name))));
    }

    let found = if name == observer.name && observer.no_quorum.is_some() {
        return None;
    } else if !member.flag("ready") {
        problem(MASTER_NOT_READY, master(member), "not ready").cause(member.text("reason"))
    } else if member.flag("controllersDown") {
        let what = "is the leader, but its scheduler and controllers are not running";
        problem("ControllersDown", master(member), what)
            .cause("`raftsman members transfer` moves them to another master")
    } else {
        let lag = member.int("lag").filter(|lag| *lag > MAX_LAG)?;
        problem("MasterBehind", master(member), format!("is {lag} log entries behind the leader")).notice()
    };

    Some(found.next(host_log(name)))
}

fn disk(member: &Value, usage: &Value) -> Option<Problem> {
    let total = member.int("diskTotal").filter(|total| *total > 0)?;
    let free = member.int("diskFree")?;

    // The space that a released reserve has freed does not make a disk less full.
    let is_full = usage.list("fullDisks").contains(member.at("name")) || free < MIN_FREE_BYTES;
    let is_low =
        usage.list("lowDisks").contains(member.at("name")) || free.saturating_mul(100) / total < DISK_NOTICE_PERCENT;

    let found = if is_full {
        problem("DiskFull", master(member), "the store's disk is full")
    } else if is_low {
        problem("DiskNearlyFull", master(member), "the store's disk is nearly full").notice()
    } else {
        return None;
    };

    let next = format!("ssh {} df -h", shell_word(member.text("name")));
    Some(found.cause(format!("{} MiB are free", free >> 20)).next(next))
}

fn overdue_backups(member: &Value) -> impl Iterator<Item = Problem> + '_ {
    member.list("backups").iter().filter(|backup| backup.flag("overdue")).map(move |backup| {
        // Whichever master leads writes to S3.
        let (object, task) = match backup.text("destination") {
            "s3" => (ObjectRef::cluster(), "the backup to S3"),
            _ => (master(member), "the scheduled backup"),
        };

        let mut warnings = member.list("warnings").iter().filter_map(Value::as_str);
        let failure = warnings.find_map(|warning| warning.strip_prefix(task)?.strip_prefix(" failed: "));

        let overdue = problem("BackupOverdue", object, format!("{task} is overdue"));
        overdue.cause(failure.unwrap_or_default()).next(host_log(member.text("name")))
    })
}

/// A notice if this master holds the cluster level below that of the others.
fn held_level(member: &Value, members: &[Value], cluster_level: i64) -> Option<Problem> {
    let highest = members.iter().filter_map(|member| member.int("level")).max()?;

    let what = match member.int("level") {
        // Otherwise the level has risen without this master, and the others warn if it runs.
        Some(level) if (cluster_level..highest).contains(&level) => format!(
            "the cluster stays at level {level} while this master's binary supports no higher level or is capped (`levelAtMost`, --level-at-most or RAFTSMAN_LEVEL_AT_MOST); others have {highest}"
        ),
        None if cluster_level < highest => format!(
            "the cluster stays at level {cluster_level} until this master reports its level; others have {highest}. Start it, or remove it with `raftsman members remove`"
        ),
        _ => return None,
    };

    Some(problem("LevelHeld", master(member), what).notice().next("raftsman members list"))
}

fn store(usage: &Value) -> Option<Problem> {
    const ADVICE: &str = "delete objects, or raise `storeQuota` on all masters";

    let percent = usage.int("usedBytes")?.saturating_mul(100) / usage.int("quotaBytes")?.max(1);
    let full = problem("StoreFull", ObjectRef::cluster(), "the store refuses new objects");

    let found = if usage.flag("outOfDisk") {
        full.cause("the masters have no free disk space")
    } else if usage.flag("full") {
        full.cause(format!("its quota is reached; {ADVICE}"))
    } else if percent >= QUOTA_NOTICE_PERCENT {
        let what = format!("the store uses {percent}% of its quota");
        let cause = format!("at 100% new objects are refused; {ADVICE}");
        problem("StoreNearQuota", ObjectRef::cluster(), what).notice().cause(cause)
    } else {
        return None;
    };

    Some(found.next("raftsman get --raw /metrics | grep raftsman_store_"))
}

fn ca(members: &[Value], notice: Option<&str>) -> impl Iterator<Item = Problem> + use<> {
    let days_left = members.iter().filter_map(|member| member.int("authorityDays")).min();
    let expiry = days_left.filter(|days| *days < CA_NOTICE_DAYS).map(|days| {
        let what = format!("the CA {}", describe_expiry(days));
        let advice = "replace it with `raftsman pki rotate-ca`, then `raftsman pki retire-ca`";
        problem("CAExpiring", ObjectRef::cluster(), what).notice().cause(advice).next("raftsman pki rotate-ca")
    });

    let change = notice.map(|notice| {
        let is_retiring = notice.contains("retire-ca") && !notice.contains("rotate-ca");
        let next = if is_retiring { "raftsman pki retire-ca" } else { "raftsman pki rotate-ca" };
        problem("CAChanging", ObjectRef::cluster(), notice).notice().next(next)
    });

    expiry.into_iter().chain(change)
}
