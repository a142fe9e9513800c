//! Formats a retained Event, which is stored as its JSON.

use raftsman_apimachinery::value::At as _;
use serde_json::Value;

/// `Warning BackOff pod/web: Back-off restarting failed container (x5)`. `None` if the text is not an Event.
pub(super) fn format(json: &str) -> Option<String> {
    let event: Value = serde_json::from_str(json).ok()?;
    let kind = event.pointer("/involvedObject/kind")?.as_str()?.to_lowercase();

    let name = event.text("involvedObject.name");
    let message = event.text("message").trim().replace('\n', " ");
    let count = event.int("series.count").or(event.int("count")).filter(|count| *count > 1);
    let repeats = count.map(|count| format!(" (x{count})")).unwrap_or_default();

    Some(format!("{} {} {kind}/{name}: {message}{repeats}", event.text("type"), event.text("reason")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_event_takes_one_line() {
        let event = json!({
            "type": "Warning", "reason": "Unhealthy", "message": "probe failed:\nno route\n", "count": 5,
            "involvedObject": { "kind": "Pod", "name": "web" },
        });

        assert_eq!(format(&event.to_string()).unwrap(), "Warning Unhealthy pod/web: probe failed: no route (x5)");
        assert_eq!(format(r#"{"type":"War"#), None);
    }
}
