//! OpenAPI operations: the parameters, request body and responses of each method.

use crate::kind::KindInfo;
use serde_json::{Map, Value, json};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
/// Response media types.
const MEDIA_TYPES: &[&str] = &["application/json", "application/vnd.kubernetes.protobuf", "application/yaml"];
const WATCH_MEDIA_TYPES: &[&str] =
    &["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];

pub(super) struct OperationBuilder<'a> {
    pub info: &'a KindInfo,
    /// Group, version and kind of request and response bodies.
    pub gvk: [&'a str; 3],
    /// Schema name of request and response bodies; empty for a byte stream.
    pub definition: String,
    /// The kind and subresource as they appear in operation IDs: `NamespacedPodStatus`.
    pub name: String,
    /// The subject of descriptions: `status of the specified Pod`.
    pub subject: String,
    /// Whether strategic merge patch is supported. False for custom resources.
    pub merges_lists: bool,
    /// Whether a delete returns the object instead of a Status.
    pub returns_deleted: bool,
}

/// Converts `rbac.authorization.k8s.io` to `RbacAuthorization`.
fn group_name(info: &KindInfo) -> String {
    let group = if info.group.is_empty() { "core" } else { info.group.trim_end_matches(".k8s.io") };
    group.split('.').map(capitalized).collect()
}

pub(super) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// `a Pod`, `an Event`.
fn with_article(kind: &str) -> String {
    format!("{} {kind}", if kind.starts_with(['A', 'E', 'I', 'O', 'U']) { "an" } else { "a" })
}

fn content(types: &[&str], definition: &str) -> Value {
    let schema = match definition {
        "" => json!({ "type": "string" }),
        name => json!({ "$ref": format!("#/components/schemas/{name}") }),
    };
    types.iter().map(|kind| ((*kind).to_owned(), json!({ "schema": schema }))).collect::<Map<_, _>>().into()
}

impl OperationBuilder<'_> {
    /// `codes` are the success status codes; each returns `response_definition`.
    fn operation(
        &self,
        action: &str,
        id: &str,
        codes: &[u16],
        response_definition: &str,
        description: String,
    ) -> Value {
        let group = group_name(self.info);
        let version = capitalized(self.info.version);
        let tag = group.chars().take(1).flat_map(char::to_lowercase).chain(group.chars().skip(1)).collect::<String>();

        let types: Vec<&str> = match action {
            "connect" => vec!["*/*"],
            "list" => MEDIA_TYPES.iter().chain(WATCH_MEDIA_TYPES).copied().collect(),
            _ => MEDIA_TYPES.to_vec(),
        };

        let mut responses = json!({ "401": { "description": "Unauthorized" } });
        for code in codes {
            let description = match code {
                201 => "Created",
                202 => "Accepted",
                _ => "OK",
            };
            responses[code.to_string()] =
                json!({ "description": description, "content": content(&types, response_definition) });
        }

        let [body_group, body_version, kind] = self.gvk;
        json!({
            "operationId": id.replacen('*', &format!("{group}{version}"), 1),
            "tags": [format!("{tag}_{}", self.info.version)],
            "description": description,
            "responses": responses,
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": { "group": body_group, "version": body_version, "kind": kind },
        })
    }

    pub fn list(&self, id_suffix: &str) -> Value {
        let description = format!("list or watch objects of kind {}", self.info.kind);
        let id = format!("list*{}{id_suffix}", self.name);
        let response_definition = format!("{}List", self.definition);
        with_query_params(self.operation("list", &id, &[200], &response_definition, description), &[LIST, WATCH])
    }

    pub fn get(&self) -> Value {
        self.operation(
            "get",
            &format!("read*{}", self.name),
            &[200],
            &self.definition,
            format!("read {}", self.subject),
        )
    }

    pub fn post(&self) -> Value {
        let description = match self.subject.split_once(" of the specified ") {
            Some((subresource, kind)) => format!("create {subresource} of a {kind}"),
            None => format!("create {}", with_article(self.info.kind)),
        };
        let id = format!("create*{}", self.name);
        let operation = self.operation("post", &id, &[200, 201, 202], &self.definition, description);
        with_body(with_query_params(operation, &[WRITE]), &["*/*"], &self.definition, true)
    }

    pub fn put(&self) -> Value {
        let description = format!("replace {}", self.subject);
        let operation =
            self.operation("put", &format!("replace*{}", self.name), &[200, 201], &self.definition, description);
        with_body(with_query_params(operation, &[WRITE]), &["*/*"], &self.definition, true)
    }

    pub fn patch(&self) -> Value {
        let mut types = vec!["application/json-patch+json", "application/merge-patch+json"];
        if self.merges_lists {
            types.push("application/strategic-merge-patch+json");
        }
        types.push("application/apply-patch+yaml");

        let description = format!("partially update {}", self.subject);
        let operation =
            self.operation("patch", &format!("patch*{}", self.name), &[200, 201], &self.definition, description);
        with_body(with_query_params(operation, &[WRITE, FORCE]), &types, &format!("{META}.Patch"), true)
    }

    pub fn delete(&self) -> Value {
        let id = format!("delete*{}", self.name);
        let description = format!("delete {}", with_article(self.info.kind));
        let response_definition = if self.returns_deleted { self.definition.clone() } else { format!("{META}.Status") };
        let operation = self.operation("delete", &id, &[200, 202], &response_definition, description);
        with_body(with_query_params(operation, &[DELETE]), &["*/*"], &format!("{META}.DeleteOptions"), false)
    }

    pub fn delete_collection(&self) -> Value {
        let id = format!("delete*Collection{}", self.name);
        let description = format!("delete collection of {}", self.info.kind);
        let operation = self.operation("deletecollection", &id, &[200], &format!("{META}.Status"), description);
        with_body(with_query_params(operation, &[LIST, DELETE]), &["*/*"], &format!("{META}.DeleteOptions"), false)
    }

    pub fn connect(&self, method: &str) -> Value {
        let description =
            format!("connect {} requests to {}", method.to_uppercase(), self.subject.replace("the specified ", ""));
        self.operation("connect", &format!("connect*{}{}", capitalized(method), self.name), &[200], "", description)
    }
}

fn with_body(mut operation: Value, types: &[&str], definition: &str, required: bool) -> Value {
    operation["requestBody"] = json!({ "content": content(types, definition) });
    if required {
        operation["requestBody"]["required"] = true.into();
    }
    operation
}

/// Name, type and description.
type QueryParam = (&'static str, &'static str, &'static str);

fn with_query_params(mut operation: Value, queries: &[&[QueryParam]]) -> Value {
    let all = queries.iter().copied().flatten().map(|(name, kind, description)| {
        json!({
            "name": name, "in": "query", "description": description,
            "schema": { "type": kind, "uniqueItems": true },
        })
    });
    operation["parameters"] = all.collect();
    operation
}

const WRITE: &[QueryParam] = &[
    ("dryRun", "string", "If set to All, the request is processed but not persisted."),
    ("fieldManager", "string", "The name of the actor making the changes, at most 128 printable characters."),
    ("fieldValidation", "string", "How to handle unknown and duplicate fields: Ignore, Warn (the default) or Strict."),
];

const FORCE: &[QueryParam] = &[("force", "boolean", "Force an apply request to take ownership of conflicting fields.")];

const DELETE: &[QueryParam] = &[
    ("dryRun", "string", "If set to All, the request is processed but not persisted."),
    (
        "gracePeriodSeconds",
        "integer",
        "Seconds before the object is deleted; 0 deletes immediately. The default depends on the kind.",
    ),
    ("orphanDependents", "boolean", "Deprecated: use propagationPolicy."),
    ("propagationPolicy", "string", "How dependents are garbage collected: Orphan, Background or Foreground."),
];

const LIST: &[QueryParam] = &[
    ("continue", "string", "The continue token from the previous page."),
    ("fieldSelector", "string", "Selects objects by their fields."),
    ("labelSelector", "string", "Selects objects by their labels."),
    ("limit", "integer", "The maximum number of objects to return in one page."),
    ("resourceVersion", "string", "The resource version to serve the request from; see resourceVersionMatch."),
    ("resourceVersionMatch", "string", "How resourceVersion is applied: Exact or NotOlderThan."),
    ("timeoutSeconds", "integer", "Timeout for the request, in seconds."),
];

const WATCH: &[QueryParam] = &[
    ("allowWatchBookmarks", "boolean", "Request watch events of type BOOKMARK."),
    ("sendInitialEvents", "boolean", "Start the watch with events for the existing objects, followed by a bookmark."),
    ("watch", "boolean", "Watch for changes and return them as a stream."),
];
