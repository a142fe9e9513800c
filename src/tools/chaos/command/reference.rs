//! References to objects, as users write them in flags and scenario files.

use anyhow::bail;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// `[NAMESPACE/]KIND/NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Reference {
    pub namespace: Option<String>,
    pub kind: String,
    pub name: String,
}

impl FromStr for Reference {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let parts: Vec<&str> = text.split('/').collect();
        match parts.as_slice() {
            [namespace @ .., kind, name] if namespace.len() < 2 && !parts.contains(&"") => Ok(Self {
                namespace: namespace.first().map(|namespace| (*namespace).to_owned()),
                kind: (*kind).to_owned(),
                name: (*name).to_owned(),
            }),
            _ => bail!("{text:?}: expected KIND/NAME or NAMESPACE/KIND/NAME, such as deployment/web"),
        }
    }
}

impl TryFrom<String> for Reference {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        text.parse()
    }
}

impl From<Reference> for String {
    fn from(reference: Reference) -> Self {
        reference.to_string()
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(namespace) = &self.namespace {
            write!(f, "{namespace}/")?;
        }
        write!(f, "{}/{}", self.kind, self.name)
    }
}
