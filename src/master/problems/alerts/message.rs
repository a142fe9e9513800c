//! The bodies of requests to receivers. Pure.

use super::plan::Delivery;
use crate::rules::masters::QUORUM_LOST;
use jiff::{SignedDuration, Timestamp};
use raftsman_api::problems::{Problem, Scope, Severity};
use raftsman_apimachinery::time::format_micros;
use serde_json::{Map, Value, json};

/// The leader says when a problem ends. An alert that expired sooner would be "resolved" whenever the cluster is down.
const ALERT_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
/// A master that restarts forgets that it has reported its lost quorum, so that alert must expire. As in Prometheus.
const QUORUM_ALERT_LIFETIME: SignedDuration = SignedDuration::from_mins(4);

/// Of the problems that began, and of those that ended.
const MAX_CHAT_LINES: usize = 10;
const MAX_CHAT_LINE_CHARS: usize = 300;

/// The body for `POST /api/v2/alerts`.
pub fn alertmanager(cluster: &str, delivery: &Delivery, now: Timestamp) -> Value {
    let firing = delivery.open.iter().map(|problem| {
        let lifetime = if problem.reason == QUORUM_LOST { QUORUM_ALERT_LIFETIME } else { ALERT_LIFETIME };
        alert(cluster, problem, now, now.checked_add(lifetime).unwrap_or(now))
    });
    let resolved = delivery.ended.iter().map(|problem| alert(cluster, problem, now, now));

    firing.chain(resolved).collect()
}

fn alert(cluster: &str, problem: &Problem, now: Timestamp, end: Timestamp) -> Value {
    let is_critical = (problem.severity, problem.scope) == (Severity::Problem, Scope::Cluster);
    let name = format!("Raftsman{}", problem.reason);

    let labels = [
        ("alertname", name.as_str()),
        ("severity", if is_critical { "critical" } else { "warning" }),
        ("cluster", cluster),
        ("scope", problem.scope.as_str()),
        ("kind", &problem.object.kind),
        ("namespace", &problem.object.namespace),
        ("name", &problem.object.name),
        ("id", &problem.id),
    ];
    let annotations =
        [("summary", problem.summary.as_str()), ("description", &problem.cause), ("command", &problem.next)];

    json!({
        "labels": without_empty(&labels),
        "annotations": without_empty(&annotations),
        // Alertmanager rejects an alert that ends before it starts.
        "startsAt": format_micros(problem.start().map_or(now, |start| start.min(now))),
        "endsAt": format_micros(end),
    })
}

fn without_empty(pairs: &[(&str, &str)]) -> Map<String, Value> {
    pairs.iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| ((*key).to_owned(), json!(value))).collect()
}

/// The body for a chat's incoming webhook.
pub fn chat(cluster: &str, delivery: &Delivery) -> Value {
    let began = chat_lines(&delivery.began, "began", |problem| {
        let next = if problem.next.is_empty() { String::new() } else { format!("\n    Next: {}", problem.next) };
        format!("PROBLEM: {}{next}", shorten(&problem.description()))
    });
    let ended = chat_lines(&delivery.ended, "ended", |problem| format!("RESOLVED: {}", shorten(&problem.summary)));

    let lines = [vec![format!("Cluster {cluster}:")], began, ended].concat();
    json!({ "text": escape(&lines.join("\n")), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
}

fn chat_lines(problems: &[Problem], verb: &str, line: impl Fn(&Problem) -> String) -> Vec<String> {
    let mut sorted: Vec<&Problem> = problems.iter().collect();
    sorted.sort_by(|a, b| a.rank().cmp(&b.rank()));

    let mut lines: Vec<String> = sorted.into_iter().take(MAX_CHAT_LINES).map(line).collect();
    if problems.len() > MAX_CHAT_LINES {
        lines.push(format!("{} more {verb}; see raftsman status", problems.len() - MAX_CHAT_LINES));
    }

    lines
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_CHAT_LINE_CHARS).collect()
}

/// Causes quote pods, which must not mention or link anyone. Slack has `<!channel>` for that; other chats that take its
/// format have `@channel` and `[text](url)`, which a zero-width space breaks.
fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");

    text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}
