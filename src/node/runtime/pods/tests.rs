//! Compatibility of state files and the supervisor protocol with older and newer versions.

use crate::pods::config::PodPaths;
use crate::pods::status::{ContainerRecord, PodRecord, StoredContainer};
use crate::supervisor::SupervisorProcesses;
use crate::supervisor::fence::FenceRecord;
use crate::supervisor::protocol::{BootConfig, ContainerState, Reply, Request, StartContainer};
use crate::supervisor::wire::{FrameReader, encode_frame};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn golden() -> Value {
    serde_json::from_str(include_str!("golden/v1.json")).unwrap()
}

/// Asserts that `new` contains everything in `old`, unchanged.
fn assert_superset(old: &Value, new: &Value, path: &str) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in old {
                let new_value = new.get(key).unwrap_or_else(|| panic!("{path}.{key} is no longer written"));
                assert_superset(value, new_value, &format!("{path}.{key}"));
            }
        }
        _ => assert_eq!(old, new, "{path}"),
    }
}

/// Calls `change` on every object that represents a struct, skipping timestamps and enum tags.
fn each_record(value: &mut Value, change: &impl Fn(&mut serde_json::Map<String, Value>)) {
    match value {
        Value::Object(entries) => {
            entries.values_mut().for_each(|inner| each_record(inner, change));

            let plain = !entries.contains_key("secs_since_epoch");
            let variant = entries.len() == 1 && entries.keys().all(|key| key.starts_with(char::is_uppercase));
            if plain && !variant {
                change(entries);
            }
        }
        Value::Array(entries) => entries.iter_mut().for_each(|inner| each_record(inner, change)),
        _ => {}
    }
}

/// Asserts that `old` round-trips, and still parses with unknown fields added or with later additions removed.
fn assert_compatible<T: Serialize + DeserializeOwned>(old: &Value, name: &str) {
    let read =
        |value: &Value| serde_json::from_value::<T>(value.clone()).unwrap_or_else(|error| panic!("{name}: {error}"));
    let now = serde_json::to_value(read(old)).unwrap();
    assert_superset(old, &now, name);

    let mut later = old.clone();
    each_record(&mut later, &|entries| {
        entries.insert("of_a_later_version".to_owned(), json!({"some": ["thing"]}));
    });
    assert_eq!(serde_json::to_value(read(&later)).unwrap(), now, "{name}");

    let mut earlier = now.clone();
    let added = [
        "guard",
        "fqdn",
        "pids",
        "fenced",
        "fencing",
        "image",
        "image_digest",
        "message_from_log",
        "termination_message_from_log",
    ];
    each_record(&mut earlier, &|entries| {
        entries.retain(|key, value| !added.contains(&key.as_str()) && !value.is_null())
    });
    read(&earlier);
}

#[test]
fn files_are_read_across_versions() {
    let golden = golden();
    assert_compatible::<BootConfig>(&golden["boot.json"], "boot.json");
    assert_compatible::<PodRecord>(&golden["pod.json"], "pod.json");
    assert_compatible::<ContainerRecord>(&golden["container.json"], "container.json");
    assert_compatible::<StartContainer>(&golden["start.json"], "start.json");
    assert_compatible::<ContainerState>(&golden["state.json"], "state.json");
    assert_compatible::<FenceRecord>(&golden["fence.json"], "fence.json");
    assert_compatible::<SupervisorProcesses>(&golden["supervisor.json"], "supervisor.json");
}

#[test]
fn log_path_falls_back_to_legacy_location() {
    let paths = PodPaths { directory: "/state/pods/1".into(), pins: "/state/namespaces/1".into() };
    let mut container = StoredContainer {
        record: serde_json::from_value(golden()["container.json"].clone()).unwrap(),
        state: None,
        directory: "/state/pods/1/containers/c1".into(),
    };
    assert_eq!(container.log(&paths), std::path::Path::new("/state/pods/1/logs/web/2.log"));
    container.record.log = Some("/var/log/pods/default_web_1/web/2.log".into());
    assert_eq!(container.log(&paths), std::path::Path::new("/var/log/pods/default_web_1/web/2.log"));
}

#[test]
fn frames_are_read_across_versions() {
    let golden = golden();
    for (index, request) in golden["requests"].as_array().unwrap().iter().enumerate() {
        assert_compatible::<Request>(request, &format!("request {index}"));
    }
    for (index, reply) in golden["replies"].as_array().unwrap().iter().enumerate() {
        assert_compatible::<Reply>(reply, &format!("reply {index}"));
    }

    // A complete frame as bytes on the wire.
    let bytes = encode_frame(&golden["requests"][1]).unwrap();
    assert_eq!(bytes[..4], u32::try_from(bytes.len() - 4).unwrap().to_be_bytes());

    let (mut left, right) = std::os::unix::net::UnixStream::pair().unwrap();
    std::io::Write::write_all(&mut left, &bytes).unwrap();
    let mut inbox = FrameReader::default();
    inbox.fill(&right).unwrap();
    assert!(matches!(inbox.next::<Request>().unwrap(), Some(Request::Start(start)) if start.id == "c1"));
}

#[test]
fn privileges_have_no_serde_default() {
    let mut start = golden()["start.json"].clone();
    start.as_object_mut().unwrap().remove("privileges");
    assert!(serde_json::from_value::<StartContainer>(start).is_err());
    let mut container = golden()["container.json"].clone();
    container["privileges"].as_object_mut().unwrap().remove("seccomp");
    assert!(serde_json::from_value::<ContainerRecord>(container).is_err());
}

#[test]
fn unknown_request_is_an_error() {
    let (mut left, right) = std::os::unix::net::UnixStream::pair().unwrap();
    std::io::Write::write_all(&mut left, &encode_frame(&json!({"OfALaterVersion": {"id": "c1"}})).unwrap()).unwrap();
    let mut inbox = FrameReader::default();
    inbox.fill(&right).unwrap();
    assert!(inbox.next::<Request>().unwrap_err().to_string().contains("OfALaterVersion"));
}
