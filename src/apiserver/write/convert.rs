//! Custom kinds whose versions differ in more than their names: a webhook turns one into the other.

use super::decode::{canonical, stored};
use super::known::Known;
use super::{Api, Target};
use crate::outside::{Halt, Question, Whom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::kind::Strategy;
use raftsman_api::metadata;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::{At, copy, set};
use raftsman_state::{Body, Object};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// As upstream.
const PATIENCE: Duration = Duration::from_secs(30);

/// The question for objects in another version; `None`: they are in it.
fn question(kind: &dyn Strategy, objects: &[&Value], version: &str, request: &str) -> Option<Question> {
    let config = kind.converter()?;
    let others: Vec<&&Value> = objects.iter().filter(|object| object.text("apiVersion") != version).collect();
    if others.is_empty() {
        return None;
    }
    let review = json!({
        "kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1",
        "request": { "uid": request, "desiredAPIVersion": version, "objects": others },
    });
    let client = config.at("clientConfig");
    let authorities = STANDARD.decode(client.text("caBundle")).unwrap_or_default();
    Some(Question { whom: Whom::read(client), authorities, body: review, patience: PATIENCE })
}

/// The objects with those that were converted in their places. `request` is the uid that the webhook was sent.
fn answered(
    kind: &dyn Strategy,
    objects: Vec<Value>,
    version: &str,
    request: &str,
    answer: &Result<Value, String>,
) -> Result<Vec<Value>, Status> {
    let info = kind.info();
    let failed = |why: &str| {
        let message =
            format!("conversion webhook for {}/{}, Kind={} failed: {why}", info.group, info.version, info.kind);
        Status::internal(message)
    };
    let response = answer.as_ref().map_err(|why| failed(why))?.at("response");
    if response.text("uid") != request {
        return Err(failed(&format!("expected response.uid={request:?}, got {:?}", response.text("uid"))));
    }
    match (response.text("result.status"), response.text("result.message")) {
        ("Success", _) => {}
        (status, "") => return Err(failed(&format!("response.result.status was {status:?}, not \"Success\""))),
        (_, message) => return Err(failed(message)),
    }
    let mut converted = response.list("convertedObjects").iter();
    let sent = objects.iter().filter(|object| object.text("apiVersion") != version).count();
    if converted.len() != sent {
        return Err(failed(&format!("returned {} objects, expected {sent}", converted.len())));
    }
    let one = |object: Value| {
        if object.text("apiVersion") == version {
            return Ok(object);
        }
        let new = converted.next().cloned().unwrap_or_default();
        checked(&object, new, version).map_err(|why| failed(&format!("returned an invalid object: {why}")))
    };
    objects.into_iter().map(one).collect()
}

/// A converted object, if it is still the same object. Of its metadata, a conversion may change labels and annotations alone.
fn checked(original: &Value, mut converted: Value, version: &str) -> Result<Value, String> {
    if converted.text("apiVersion") != version {
        return Err(format!("expected apiVersion {version:?}, got {:?}", converted.text("apiVersion")));
    }
    for path in ["kind", "metadata.name", "metadata.namespace", "metadata.uid"] {
        if converted.text(path) != original.text(path) {
            return Err(format!("must have the same {path}: {:?} != {:?}", original.text(path), converted.text(path)));
        }
    }
    type Validate = fn(&Value, &str) -> Vec<Cause>;
    let maps: [(&str, Validate); 2] =
        [("metadata.labels", metadata::labels), ("metadata.annotations", metadata::annotations)];
    let returned = maps.map(|(path, validate)| (path, validate, converted.at(path).clone()));
    copy(&mut converted, original, "metadata");
    for (path, validate, map) in returned.into_iter().filter(|(path, _, map)| map != original.at(path)) {
        if !map.is_null() && !map.as_object().is_some_and(|map| map.values().all(Value::is_string)) {
            return Err(format!("{path} must be a map of strings"));
        }
        if let Some(cause) = validate(&map, path).first() {
            return Err(format!("{path}: {}", cause.message));
        }
        set(&mut converted, path, map);
    }
    Ok(converted)
}

/// An object in a version of its kind.
///
/// # Errors
/// The webhook must be asked first, or cannot convert it.
pub(crate) fn converted(known: &Known<'_>, kind: &dyn Strategy, object: Value, version: &str) -> Result<Value, Halt> {
    let Some(question) = question(kind, &[&object], version, known.request) else { return Ok(object) };
    let answer = known.ask(question)?;
    let mut all = answered(kind, vec![object], version, known.request, answer)?;
    Ok(all.pop().unwrap_or_default())
}

/// The stored object as the target's kind has it, decoded as a client's would be.
///
/// # Errors
/// It must be converted first, or cannot be; 500: the store holds what is no JSON.
pub(super) fn present(known: &Known<'_>, target: &Target, object: &Object) -> Result<Value, Halt> {
    let kind = &*target.kind;
    if kind.converter().is_none() {
        return Ok(canonical(target, object)?);
    }
    let json = converted(known, kind, stored(object)?, &kind.info().api_version())?;
    let json = kind.shown(json.to_string().as_bytes(), 0).unwrap_or(json);
    Ok(kind.decode(json.clone()).map_or(json, |decoded| decoded.object))
}

/// An object of the target's kind in the version that is stored.
///
/// # Errors
/// It must be converted first, or cannot be.
pub(super) fn for_store(known: &Known<'_>, target: &Target, object: Value) -> Result<Value, Halt> {
    match target.kind.stored_as() {
        Some(stored) => converted(known, &*target.kind, object, &stored.info().api_version()),
        None => Ok(object),
    }
}

impl Api {
    /// Stored objects as the version that is asked for has them. Mostly that is for rendering to say, and they stay as they are.
    ///
    /// # Errors
    /// The webhook cannot convert them.
    pub(crate) async fn in_version(
        &self,
        target: &Target,
        objects: Vec<Arc<Object>>,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let kind = &*target.kind;
        if kind.converter().is_none() || objects.is_empty() {
            return Ok(objects);
        }
        let read = |object: &Arc<Object>| serde_json::from_slice::<Value>(&object.json).unwrap_or_default();
        let (values, version) = (objects.iter().map(read).collect::<Vec<Value>>(), kind.info().api_version());
        let all: Vec<&Value> = values.iter().collect();
        let request = uuid::Uuid::new_v4().to_string();
        let Some(question) = question(kind, &all, &version, &request) else {
            return Ok(objects);
        };
        let answer = self.outside.ask(&question).await;
        let converted = answered(kind, values, &version, &request, &answer)?;
        let with = |(object, json): (&Arc<Object>, Value)| {
            Arc::new(Object::new(
                object.key.clone(),
                object.meta.clone(),
                &Body::plain(json.to_string()),
                object.revision,
            ))
        };
        Ok(objects.iter().zip(converted).map(with).collect())
    }
}
