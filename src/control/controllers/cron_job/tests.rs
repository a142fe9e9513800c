use super::CronJobController;
use crate::job_ttl::JobTtl;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{CRON_JOBS, EVENTS, JOBS};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Controller, Plan};
use raftsman_state::Key;
use serde_json::{Value, json};
use std::time::Duration;

/// A CronJob created at 03:04:05 on 2 January 2026.
struct Fixture {
    cluster: Cluster,
    key: Key,
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let mut cluster = Cluster::default();
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
        let mut cron = json!({
            "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report", "namespace": "x", "generation": 1},
            "spec": {
                "schedule": "*/10 * * * *", "concurrencyPolicy": "Allow", "suspend": false, "successfulJobsHistoryLimit": 3,
                "failedJobsHistoryLimit": 1,
                "jobTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": {"backoffLimit": 2, "template": template}},
            },
        });
        spec.as_object().unwrap().iter().for_each(|(field, value)| cron["spec"][field] = value.clone());

        let key = cluster.put(cron).key.clone();
        Self { cluster, key }
    }

    fn step(&mut self) -> Plan {
        self.cluster.step(&CronJobController, &self.key.clone())
    }

    /// Advances the clock and runs the controller until it converges.
    fn advance(&mut self, seconds: u64) {
        self.cluster.advance(seconds);
        self.cluster.settle(&[&CronJobController]);
    }

    fn jobs(&self) -> Vec<String> {
        self.cluster.names(&JOBS)
    }

    fn job(&self, name: &str) -> Key {
        Key::new(&JOBS, "x", name)
    }

    fn finish_job(&mut self, name: &str, condition_type: &str) {
        let time = raftsman_apimachinery::time::format_seconds(self.cluster.time);
        self.cluster.edit(&self.job(name), |job| {
            let conditions = json!([{"type": condition_type, "status": "True", "lastTransitionTime": time}]);
            let mut status = json!({"startTime": time, "conditions": conditions});
            if condition_type == "Complete" {
                status["completionTime"] = time.into();
            }
            set(job, "status", status);
        });
    }

    fn edit(&mut self, path: &str, value: impl Into<Value>) {
        let value = value.into();
        self.cluster.edit(&self.key.clone(), |cron| set(cron, path, value));
    }

    fn status(&self) -> Value {
        self.cluster.json(&self.key).at("status").clone()
    }

    fn active(&self) -> Vec<String> {
        self.status().list("active").iter().map(|job| job.text("name").to_owned()).collect()
    }

    fn has_event(&self, reason: &str) -> bool {
        let view = self.cluster.view();
        view.list(&EVENTS, None).any(|event| self.cluster.json(&event.key).text("reason") == reason)
    }
}

/// Minutes since the epoch at 03:10 of that day.
const FIRST_RUN_MINUTE: i64 = 29_455_390;

fn name(minutes: i64) -> String {
    format!("report-{}", FIRST_RUN_MINUTE + minutes)
}

#[test]
fn job_is_created_at_each_scheduled_time_and_named_after_it() {
    let mut fixture = Fixture::new(json!({"timeZone": "Europe/Berlin"}));
    assert_eq!(fixture.step().to_string(), "again in 60s\n", "the wall clock may jump");

    fixture.cluster.advance(5 * 60 + 54);
    assert_eq!(fixture.step().requeue_after, Some(Duration::from_secs(1)));

    fixture.advance(1);
    assert_eq!(fixture.jobs(), [name(0)]);
    let job = fixture.cluster.json(&fixture.job(&name(0)));
    let annotation = &job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"];
    assert_eq!(annotation, "2026-01-02T04:10:00+01:00");
    assert_eq!((job.int("spec.backoffLimit"), &job["metadata"]["labels"]), (Some(2), &json!({"a": "b"})));
    let owner = &job.list("metadata.ownerReferences")[0];
    assert_eq!((&owner["kind"], &owner["controller"]), (&json!("CronJob"), &json!(true)));
    assert_eq!((fixture.status().text("lastScheduleTime"), fixture.active()), ("2026-01-02T03:10:00Z", vec![name(0)]));

    fixture.advance(600);
    assert_eq!(fixture.active(), [name(0), name(10)]);

    fixture.cluster.advance(5);
    fixture.finish_job(&name(0), "Complete");
    fixture.advance(0);
    assert_eq!(fixture.active(), [name(10)]);
    assert_eq!(fixture.status().text("lastSuccessfulTime"), "2026-01-02T03:20:05Z");
    assert!(fixture.has_event("SawCompletedJob"));

    fixture.cluster.remove(&fixture.job(&name(10)));
    fixture.advance(0);
    assert_eq!((fixture.active().len(), fixture.jobs().len(), fixture.has_event("MissingJob")), (0, 1, true));
}

#[test]
fn leader_change_neither_loses_nor_duplicates_a_run() {
    let mut fixture = Fixture::new(json!({}));
    fixture.cluster.advance(356);

    let now = fixture.cluster.now();
    let plan = CronJobController.plan(&fixture.cluster.view(), &fixture.key, &now);
    let create = plan.actions().find(|action| action.verb() == "create").unwrap();
    fixture.cluster.execute(create).unwrap();

    // The Job finishes and expires before the CronJob has recorded it.
    fixture.finish_job(&name(0), "Complete");
    let job = fixture.job(&name(0));
    fixture.cluster.edit(&job, |job| set(job, "spec.ttlSecondsAfterFinished", 0));
    assert!(fixture.cluster.step(&JobTtl, &job).is_empty());

    fixture.advance(1);
    assert_eq!((fixture.jobs(), fixture.status().text("lastScheduleTime")), (vec![name(0)], "2026-01-02T03:10:00Z"));

    fixture.cluster.settle(&[&JobTtl, &crate::garbage_collector::GarbageCollector]);
    fixture.advance(1);
    assert_eq!(fixture.jobs().len(), 0);
}

#[test]
fn concurrency_policy_handles_overlapping_runs() {
    for (policy, jobs, active) in [
        ("Allow", vec![name(0), name(10)], vec![name(0), name(10)]),
        ("Forbid", vec![name(0)], vec![name(0)]),
        ("Replace", vec![name(10)], vec![name(10)]),
    ] {
        let mut fixture = Fixture::new(json!({"concurrencyPolicy": policy}));
        fixture.advance(356);
        fixture.advance(600);
        assert_eq!((fixture.jobs(), fixture.active()), (jobs, active), "{policy}");

        if policy == "Forbid" {
            assert!(fixture.has_event("JobAlreadyActive"));
            fixture.finish_job(&name(0), "Complete");
            fixture.advance(30);
            assert_eq!(fixture.active(), [name(10)], "the delayed Job starts");
        }
    }
}

#[test]
fn missed_times_yield_one_job_within_the_starting_deadline() {
    let mut fixture = Fixture::new(json!({}));
    fixture.advance(356 + 3 * 600 + 30);
    assert_eq!(fixture.jobs(), [name(30)]);
    assert!(!fixture.has_event("TooManyMissedTimes"));

    fixture.advance(101 * 600);
    assert_eq!(fixture.jobs(), [name(30), name(1040)]);
    assert!(fixture.has_event("TooManyMissedTimes"));

    let mut fixture = Fixture::new(json!({"startingDeadlineSeconds": 20}));
    fixture.advance(356 + 30);
    assert_eq!(fixture.jobs().len(), 0);
    fixture.advance(600 - 20);
    assert_eq!(fixture.jobs(), [name(10)]);
}

#[test]
fn suspended_cron_job_starts_the_missed_run_on_resume() {
    let mut fixture = Fixture::new(json!({"suspend": true}));
    fixture.advance(1000);
    assert_eq!((fixture.jobs().len(), fixture.step()), (0, Plan::none()));
    fixture.edit("spec.suspend", false);
    fixture.advance(0);
    assert_eq!(fixture.jobs(), [name(10)]);
}

#[test]
fn schedule_change_is_not_retroactive() {
    let mut fixture = Fixture::new(json!({}));
    fixture.advance(360);
    assert_eq!(fixture.jobs(), [name(0)]);
    fixture.cluster.advance(300);
    fixture.edit("spec.schedule", "12 * * * *");
    fixture.advance(0);
    assert_eq!(fixture.jobs(), [name(0)], "03:12 was before the schedule changed");
    fixture.advance(3600);
    assert_eq!(fixture.jobs(), [name(0), name(62)]);
}

#[test]
fn finished_jobs_are_kept_up_to_their_limits() {
    let mut fixture = Fixture::new(json!({"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 1}));
    fixture.advance(356);
    for minutes in [0, 10, 20, 30] {
        fixture.finish_job(&name(minutes), if minutes % 20 == 0 { "Complete" } else { "Failed" });
        fixture.advance(600);
    }
    assert_eq!(fixture.jobs(), [name(20), name(30), name(40)]);
    assert!(fixture.has_event("SuccessfulDelete"));
}

#[test]
fn manually_created_jobs_are_not_active() {
    let mut fixture = Fixture::new(json!({"concurrencyPolicy": "Forbid"}));
    let uid = fixture.cluster.json(&fixture.key)["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "report", "uid": uid, "controller": true});
    fixture.cluster.put(json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {
            "name": "now", "namespace": "x", "annotations": {"cronjob.kubernetes.io/instantiate": "manual"},
            "ownerReferences": [owner],
        },
        "spec": {"template": {"spec": {"containers": []}}},
    }));

    fixture.advance(356);
    assert_eq!((fixture.active(), fixture.jobs().len()), (vec![name(0)], 2));
    assert_eq!(fixture.key.resource, *CRON_JOBS);
}

#[test]
fn schedule_that_never_occurs_is_reported() {
    for (schedule, is_reported) in [("0 0 31 2 *", true), ("0 0 29 2 *", false)] {
        let mut fixture = Fixture::new(json!({ "schedule": schedule }));

        fixture.step();

        assert_eq!(fixture.has_event("InvalidSchedule"), is_reported, "{schedule}");
    }
}
