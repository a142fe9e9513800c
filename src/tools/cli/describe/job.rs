//! Describer for Jobs.

use crate::describe::page::{Page, value_text};
use crate::describe::pod::template;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, object: &Value) {
    let spec = &object["spec"];
    let status = &object["status"];

    page.field("Selector", crate::pods::selector_of(object).unwrap_or_default());
    page.optional_field("Parallelism", &spec["parallelism"]);
    page.optional_field("Completions", &spec["completions"]);
    page.optional_field("Completion Mode", &spec["completionMode"]);
    page.optional_field("Suspend", &spec["suspend"]);
    page.optional_field("Backoff Limit", &spec["backoffLimit"]);
    page.optional_field("Backoff Limit Per Index", &spec["backoffLimitPerIndex"]);
    page.optional_field("Active Deadline Seconds", &spec["activeDeadlineSeconds"]);
    page.optional_field("TTL Seconds After Finished", &spec["ttlSecondsAfterFinished"]);
    page.optional_field("Start Time", &status["startTime"]);
    page.optional_field("Completed At", &status["completionTime"]);

    let count = |field: &str| status[field].as_u64().unwrap_or(0);
    page.field(
        "Pods Statuses",
        format!(
            "{} Active ({} Ready) / {} Succeeded / {} Failed / {} Terminating",
            count("active"),
            count("ready"),
            count("succeeded"),
            count("failed"),
            count("terminating")
        ),
    );
    if spec["completionMode"] == "Indexed" {
        page.field("Completed Indexes", value_text(&status["completedIndexes"]));
        page.optional_field("Failed Indexes", &status["failedIndexes"]);
    }

    template(page, &spec["template"]);
    page.conditions(object);
}
