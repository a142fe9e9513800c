//! Finds the default IngressClass or StorageClass.
//!
//! Mirrors Kubernetes' `pkg/volume/util/storageclass.go`.

use crate::derived::{ByName, Derived};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_state::View;
use serde_json::Value;

/// Holds the classes that are marked as default.
pub(super) struct DefaultClass(Derived<ByName<Class>>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Class {
    created: String,
    name: String,
}

impl DefaultClass {
    /// Each of `annotations` marks a class as default.
    pub fn new(resource: &'static str, annotations: &'static [&'static str]) -> Self {
        Self(Derived::by_name(resource, move |_, class| parse_default_class(class, annotations)))
    }

    /// The class marked as default, or the newest if there are several.
    pub fn name(&self, view: &View) -> Option<String> {
        newest(self.0.at(view).values()).map(|class| class.name.clone())
    }
}

fn parse_default_class(class: &Value, annotations: &[&str]) -> Option<Class> {
    let text = |path: &str| class.text(path).to_owned();
    let marked = annotations.iter().any(|key| meta::annotation(class, key) == Some("true"));
    marked.then(|| Class { created: text("metadata.creationTimestamp"), name: text("metadata.name") })
}

fn newest<'a>(classes: impl IntoIterator<Item = &'a Class>) -> Option<&'a Class> {
    classes.into_iter().min_by(|a, b| b.created.cmp(&a.created).then_with(|| a.name.cmp(&b.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn newest_default_wins_then_first_by_name() {
        let class = |name: &str, second: u32, default: &str| {
            let annotations = json!({ "is-default": default });
            let created = format!("2026-01-01T00:00:0{second}Z");
            parse_default_class(
                &json!({ "metadata": { "name": name, "creationTimestamp": created, "annotations": annotations } }),
                &["other", "is-default"],
            )
        };

        let all = [class("a", 1, "true"), class("c", 2, "true"), class("b", 2, "true"), class("d", 3, "false")];
        let all: Vec<Class> = all.into_iter().flatten().collect();
        assert_eq!(newest(&all).map(|class| class.name.as_str()), Some("b"));
        assert_eq!(newest(&[]), None);
    }
}
