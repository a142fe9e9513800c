//! Claims, volumes and their attachments.

use super::{Finding, LONG_GRACE, SHORT_GRACE, condition, describe, explained_by, parse, reference, time_at};
use jiff::Timestamp;
use raftsman_api::problems::{Problem, Scope};
use raftsman_api::replicated::{HealthState, RECORD_ANNOTATION, Record};
use raftsman_api::volumes::{DELETE_ORDER, PROVISIONER};
use raftsman_apimachinery::value::At as _;
use raftsman_state::Object;
use serde_json::Value;

pub fn claim(object: &Object) -> Vec<Finding> {
    if object.meta.deleting {
        return Vec::new();
    }

    let claim = parse(object);
    let subject = reference(object, "PersistentVolumeClaim");
    let problem = |reason: &str, what: &str| {
        Problem::new(reason, Scope::Workload, subject.clone(), what).next(describe(&subject))
    };

    let mut findings = Vec::new();
    // A claim that waits for its first pod has no provisioner yet.
    match (claim.text("status.phase"), claim.at("metadata.annotations")[PROVISIONER].as_str()) {
        ("Lost", _) => {
            let cause =
                format!("PersistentVolume {} is gone, or bound to another claim", claim.text("spec.volumeName"));
            findings.push(Finding::new(problem("VolumeLost", "has lost its volume").cause(cause)));
        }
        ("Pending", Some(provisioner)) => {
            let cause = format!("{provisioner} has not provided one");
            findings.push(Finding::after(LONG_GRACE, problem("VolumePending", "has no volume").cause(cause)));
        }
        _ => {}
    }

    let resize_error =
        ["ControllerResizeError", "NodeResizeError"].iter().find_map(|kind| condition(&claim, kind, "True"));
    if let Some(error) = resize_error {
        findings.push(Finding::new(explained_by(problem("VolumeResizeFailing", "cannot be resized"), error).notice()));
    }

    findings
}

/// No pod uses a volume whose deletion has failed, so that is only a notice.
pub fn volume(object: &Object) -> Vec<Finding> {
    let volume = parse(object);
    if volume.text("status.phase") != "Failed" {
        return replication(object, &volume);
    }

    let subject = reference(object, "PersistentVolume");
    let next = describe(&subject);
    let problem = Problem::new("VolumeNotReclaimed", Scope::Cluster, subject, "cannot be reclaimed").notice();

    let since = time_at(&volume, "status.lastPhaseTransitionTime");
    vec![Finding::new(problem.cause(volume.text("status.message")).since(since).next(next))]
}

/// The copies of a replicated volume that is not being deleted.
fn replication(object: &Object, volume: &Value) -> Vec<Finding> {
    let annotations = volume.at("metadata.annotations");
    let record = annotations[RECORD_ANNOTATION].as_str().and_then(|text| serde_json::from_str::<Record>(text).ok());
    let Some(Record { health, scrub, .. }) = record.filter(|_| annotations[DELETE_ORDER].is_null()) else {
        return Vec::new();
    };

    let subject = reference(object, "PersistentVolume");
    let problem = |reason: &str, what: &str, cause: &str, since: i64| {
        let problem = Problem::new(reason, Scope::Cluster, subject.clone(), what).next(describe(&subject));
        problem.cause(cause).since(Timestamp::from_second(since).ok())
    };
    // A volume that goes from bad to worse gets no second grace period.
    let since = health.failing_since.unwrap_or(health.since);
    let unhealthy = |reason, what| problem(reason, what, &health.message, since);

    let state = match health.state {
        HealthState::Healthy => None,
        HealthState::Provisioning => Some(Finding::after(LONG_GRACE, unhealthy("VolumePending", "lacks its copies"))),
        HealthState::Degraded => Some(Finding::after(SHORT_GRACE, unhealthy("VolumeDegraded", "lacks a healthy copy"))),
        HealthState::Unavailable => Some(Finding::after(SHORT_GRACE, unhealthy("VolumeUnavailable", "has no quorum"))),
    };
    let damage =
        scrub.finding.map(|finding| problem("VolumeScrubFailed", "failed its scrub", &finding, scrub.finished));

    state.into_iter().chain(damage.map(Finding::new)).collect()
}

pub fn attachment(object: &Object) -> Vec<Finding> {
    let attachment = parse(object);
    let (error, verb) = if object.meta.deleting {
        ("status.detachError", "detached from")
    } else {
        ("status.attachError", "attached to")
    };
    if !attachment.has(error) {
        return Vec::new();
    }

    let volume = attachment.text("spec.source.persistentVolumeName");
    let what = format!("volume {volume} cannot be {verb} node {}", attachment.text("spec.nodeName"));

    let subject = reference(object, "VolumeAttachment");
    let next = describe(&subject);
    let problem = Problem::new("VolumeAttachmentFailing", Scope::Workload, subject, what);

    vec![Finding::after(SHORT_GRACE, problem.cause(attachment.at(error).text("message")).next(next))]
}
