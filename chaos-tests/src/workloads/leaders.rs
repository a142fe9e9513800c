//! Samples each master's view of the current leader.

use super::{Context, Workload};
use crate::invariants::Observation;
use crate::record::LeaderSample;
use anyhow::Result;
use async_trait::async_trait;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Leaders;

async fn observe(c: &Context, master: usize) {
    let mut known = None;
    while !c.is_stopped() {
        let sampled_at = c.now();
        if let Ok(status) = c.api.get(master, "/raftsman/v1/status").await {
            let name = |id: Option<u64>| {
                let all = status["members"].as_array().into_iter().flatten();
                let entry = all.into_iter().find(|member| member["id"].as_u64() == id)?;
                entry["name"].as_str().map(str::to_owned)
            };

            let term = status["term"].as_u64().unwrap_or(0);
            let leader = status["leader"].as_u64();
            let member = status["member"].as_u64();
            let current = (term, leader);
            if known != Some(current) {
                known = Some(current);
                if let (Some(member), true) = (member, leader.is_some() && leader == member) {
                    c.record_event(Observation::Leading { member, term });
                }

                let sample = LeaderSample {
                    at: sampled_at,
                    reporter: c.api.name(master).to_owned(),
                    leader: name(leader),
                    term,
                };
                c.record.lock().leader_samples.push(sample);
            }
        }

        c.pause(POLL_INTERVAL).await;
    }
}

#[async_trait]
impl Workload for Leaders {
    fn name(&self) -> &'static str {
        "leadership"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        futures::future::join_all((0..c.api.names().len()).map(|master| observe(c, master))).await;
        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
