//! Asks the masters how they are.

use raftsman_api::problems::{NODE_UNCONFIRMED, Problem};
use raftsman_apimachinery::value::At as _;
use raftsman_master_admin::{CaRotation, MemberStatus, MemberSurvey};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// In the middle of a rotation, the notice asks every host, some of which may be down.
const CA_NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
const UNFINISHED_ROTATION: &str =
    "a rotation of the CA waits for hosts; repeat `raftsman pki rotate-ca` or `raftsman pki retire-ca`";

#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The body of `/raftsman/v1/members`.
    pub members: Value,
    /// What the leader's tasks have found.
    pub task_problems: Vec<Problem>,
    /// Advice on an unfinished rotation or a recent extension of the CA.
    pub ca_notice: Option<String>,
}

impl Survey {
    /// Whether the leader has responded as such, and has heard from every node that counts as ready.
    pub(crate) fn confirms_nodes(&self) -> bool {
        let report = &self.members;
        let is_leader = |member: &Value| {
            member.at("id") == report.at("leader") && member.at("term") == report.at("term") && !member.has("error")
        };

        report.list("members").iter().any(is_leader)
            && self.task_problems.iter().all(|problem| problem.reason != NODE_UNCONFIRMED)
    }

    /// The newest revision that a master has applied.
    pub(crate) fn revision(&self) -> u64 {
        self.members.list("members").iter().filter_map(|member| member.at("revision").as_u64()).max().unwrap_or(0)
    }
}

#[async_trait::async_trait]
pub trait Surveyor: Send + Sync {
    /// Takes at most a second, whichever masters are down.
    async fn survey(&self) -> Survey;
}

pub struct MasterSurveyor {
    pub members: Arc<MemberStatus>,
    pub ca: Arc<CaRotation>,
}

#[async_trait::async_trait]
impl Surveyor for MasterSurveyor {
    async fn survey(&self) -> Survey {
        let ca_notice = tokio::time::timeout(CA_NOTICE_TIMEOUT, self.ca.notice());
        let (MemberSurvey { members, task_problems }, ca_notice) = tokio::join!(self.members.survey(), ca_notice);

        Survey { members, task_problems, ca_notice: ca_notice.unwrap_or_else(|_| Some(UNFINISHED_ROTATION.to_owned())) }
    }
}
