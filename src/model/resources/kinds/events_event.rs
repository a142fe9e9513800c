//! `events.k8s.io/v1 Event`. Stored as a `v1 Event`, which has the same fields under older names.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/event/strategy.go`
//! - validation: `pkg/apis/core/validation/events.go`
//! - conversion: `pkg/apis/events/v1/conversion.go`

use super::check::text;
use super::event::{self, Event};
use super::ratchet;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use k8s_openapi::api::events::v1 as events;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set, set_default};
use serde_json::Value;

pub struct EventsEvent;

/// Go's zero time.
const UNSET_TIME: &str = "0001-01-01T00:00:00.000000Z";

/// Pairs of field names: (`events.k8s.io/v1`, `v1`).
const RENAMED_FIELDS: &[(&str, &str)] = &[
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("reportingController", "reportingComponent"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
];

fn convert(mut object: Value, version: &str, names: impl Iterator<Item = (&'static str, &'static str)>) -> Value {
    for (from, to) in names {
        if let Some(value) = remove(&mut object, from) {
            set(&mut object, to, value);
        }
    }
    set(&mut object, "apiVersion", version);
    object
}

impl Kind for EventsEvent {
    type Object = events::Event;

    const INFO: KindInfo = KindInfo { group: "events.k8s.io", ..Event::INFO };

    const CREATES_ON_UPDATE: bool = true;

    const COLUMNS: &'static [Column] = Event::COLUMNS;

    const SELECTABLE: &'static [&'static str] = &[
        "regarding.kind",
        "regarding.namespace",
        "regarding.name",
        "regarding.uid",
        "regarding.apiVersion",
        "regarding.resourceVersion",
        "regarding.fieldPath",
        "reason",
        "reportingController",
        "type",
    ];

    const STORED_AS: Option<[&'static str; 3]> = Some(["", "v1", "events"]);

    fn to_stored(object: Value) -> Value {
        let mut stored = convert(object, "v1", RENAMED_FIELDS.iter().copied());
        Event::default(&mut stored);
        stored
    }

    fn from_stored(object: Value) -> Value {
        convert(
            object,
            "events.k8s.io/v1",
            RENAMED_FIELDS.iter().map(|(events_name, core_name)| (*core_name, *events_name)),
        )
    }

    fn stored_field(path: &str) -> &str {
        let stored = |field: &&'static str| field.strip_prefix("involvedObject") == path.strip_prefix("regarding");
        match path {
            "reportingController" => "reportingComponent",
            _ if path.starts_with("regarding.") => Event::SELECTABLE.iter().copied().find(stored).unwrap_or(path),
            _ => path,
        }
    }

    /// A series without a time could not be deserialized for validation.
    fn default(object: &mut Value) {
        if object.has("series") {
            set_default(object, "series.lastObservedTime", UNSET_TIME);
        }
    }

    /// Errors name the fields of the stored version, as upstream's `pkg/apis/core/validation/events.go` does.
    fn validate(object: &events::Event) -> Vec<Cause> {
        let event_namespace = text(&object.metadata.namespace);
        let regarding = object.regarding.as_ref().map_or("", |regarding| text(&regarding.namespace));

        let mut causes = Vec::new();
        if !event::is_valid_namespace(event_namespace, regarding, object.event_time.is_some()) {
            causes.push(Cause::invalid("involvedObject.namespace", regarding, "does not match event.namespace"));
        }

        if object.event_time.is_some() {
            let report = event::Report {
                controller: &object.reporting_controller,
                instance: &object.reporting_instance,
                action: &object.action,
                reason: &object.reason,
                message: &object.note,
            };
            causes.extend(report.validate("reportingController"));
        }

        if ratchet::is_new(&object.metadata) {
            causes.extend(validate_new(object));
        }

        causes
    }

    /// An event is immutable except for its series.
    fn validate_update(new: &events::Event, old: &events::Event, _: Option<Subresource>) -> Vec<Cause> {
        let texts = [
            ("action", &new.action, &old.action),
            ("message", &new.note, &old.note),
            ("reason", &new.reason, &old.reason),
            ("reportingController", &new.reporting_controller, &old.reporting_controller),
            ("reportingInstance", &new.reporting_instance, &old.reporting_instance),
            ("type", &new.type_, &old.type_),
        ];
        let mut causes: Vec<Cause> =
            texts.into_iter().flat_map(|(field, new, old)| immutable(field, &text(new), &text(old))).collect();

        let regarding = |event: &events::Event| event.regarding.clone().unwrap_or_default();
        causes.extend(immutable("involvedObject", &regarding(new), &regarding(old)));
        causes.extend(immutable("related", &new.related, &old.related));
        causes.extend(immutable("eventTime", &new.event_time, &old.event_time));

        let source = |event: &events::Event| event.deprecated_source.clone().unwrap_or_default();
        causes.extend(immutable("source", &source(new), &source(old)));
        causes.extend(immutable("count", &new.deprecated_count, &old.deprecated_count));
        causes.extend(immutable("firstTimestamp", &new.deprecated_first_timestamp, &old.deprecated_first_timestamp));
        causes.extend(immutable("lastTimestamp", &new.deprecated_last_timestamp, &old.deprecated_last_timestamp));

        if new.series != old.series {
            causes.extend(new.series.iter().flat_map(validate_series));
        }

        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        Event::cells(&Self::to_stored(object.clone()), now)
    }
}

/// A client of this API version must set all of its required fields, and none of the deprecated ones.
fn validate_new(event: &events::Event) -> Vec<Cause> {
    let deprecated = [
        ("count", event.deprecated_count.is_some_and(|count| count != 0)),
        ("firstTimestamp", event.deprecated_first_timestamp.is_some()),
        ("lastTimestamp", event.deprecated_last_timestamp.is_some()),
        ("source", event.deprecated_source.as_ref().is_some_and(|source| *source != Default::default())),
    ];

    let mut causes = Vec::new();
    for (field, _) in deprecated.into_iter().filter(|(_, is_set)| *is_set) {
        causes.push(Cause::invalid(field, "", "needs to be unset"));
    }

    if event.event_time.is_none() {
        causes.push(Cause::required("eventTime", ""));
    }
    if !matches!(text(&event.type_), "Normal" | "Warning") {
        causes.push(Cause::invalid("type", "", format!("has invalid value: {}", text(&event.type_))));
    }

    causes.extend(event.series.iter().flat_map(validate_series));
    causes
}

fn validate_series(series: &events::EventSeries) -> Vec<Cause> {
    let mut causes = Vec::new();

    if series.count < 2 {
        causes.push(Cause::invalid("series.count", "", "should be at least 2"));
    }
    if UNSET_TIME.parse::<jiff::Timestamp>().is_ok_and(|unset| unset == series.last_observed_time.0) {
        causes.push(Cause::required("series.lastObservedTime", ""));
    }

    causes
}

#[cfg(test)]
mod tests {
    use crate::registry;
    use raftsman_apimachinery::value::At;
    use serde_json::json;

    #[test]
    fn converts_between_event_groups() {
        let new = registry::by_resource("events.k8s.io", "v1", "events").unwrap();
        let event = json!({
            "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": { "name": "e", "namespace": "default" },
            "regarding": { "kind": "Pod", "name": "p" }, "note": "hello", "reportingController": "a.b/c",
            "type": "Normal",
        });

        let stored = new.to_stored(event.clone());
        assert_eq!((stored.text("apiVersion"), stored.text("message")), ("v1", "hello"));
        assert_eq!((stored.text("involvedObject.name"), stored.text("reportingComponent")), ("p", "a.b/c"));

        let shown = new.convert_stored(stored.to_string().as_bytes(), 1).unwrap();
        assert_eq!((&shown["regarding"], &shown["note"]), (&event["regarding"], &event["note"]));

        assert_eq!(new.stored_field("regarding.name"), "involvedObject.name");
        assert_eq!(new.stored_as().unwrap().info().group, "");
    }
}
