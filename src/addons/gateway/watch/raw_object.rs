//! An object of any kind for kube's watcher, kept as text.
//!
//! The watcher holds a whole page of a list. A `Value` is many times larger than its text, so each object is parsed only when
//! its tenant's quota can drop it.

use kube::Resource;
use kube::core::{DynamicResourceScope, ObjectMeta};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;

#[derive(Debug, Clone)]
pub struct RawObject {
    text: Box<RawValue>,
    /// Has only the resource version, from which the watcher resumes.
    metadata: ObjectMeta,
}

impl RawObject {
    pub fn parse(&self) -> serde_json::Result<Value> {
        serde_json::from_str(self.text.get())
    }
}

#[derive(Deserialize)]
struct Header {
    metadata: Version,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    resource_version: Option<String>,
}

impl<'de> Deserialize<'de> for RawObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        let header: Header = serde_json::from_str(text.get()).map_err(D::Error::custom)?;

        let metadata = ObjectMeta { resource_version: header.metadata.resource_version, ..ObjectMeta::default() };
        Ok(Self { text, metadata })
    }
}

/// The type is given by its collection's path, which is all that a list and a watch need.
impl Resource for RawObject {
    type DynamicType = &'static str;
    type Scope = DynamicResourceScope;

    fn url_path(path: &Self::DynamicType, _namespace: Option<&str>) -> String {
        (*path).to_owned()
    }

    fn kind(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::default()
    }

    fn group(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::default()
    }

    fn version(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::default()
    }

    fn plural(_: &Self::DynamicType) -> Cow<'_, str> {
        Cow::default()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
