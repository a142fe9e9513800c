//! OpenAPI operations: the parameters, request body and responses of each method.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/installer.go`.

use crate::kind::KindInfo;
use serde_json::{Map, Value, json};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
/// Response media types.
const MEDIA_TYPES: &[&str] = &["application/json", "application/vnd.kubernetes.protobuf", "application/yaml"];
const WATCH_MEDIA_TYPES: &[&str] =
    &["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];

#[derive(Clone, Copy)]
pub(super) struct GroupVersionKind<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
}

impl<'a> GroupVersionKind<'a> {
    pub fn of(info: &KindInfo) -> Self {
        Self { group: info.group, version: info.version, kind: info.kind }
    }

    /// A kind in version `v1` of its group.
    pub fn v1(group: &'a str, kind: &'a str) -> Self {
        Self { group, version: "v1", kind }
    }
}

pub(super) struct OperationBuilder<'a> {
    pub info: &'a KindInfo,
    /// The type of request and response bodies.
    pub gvk: GroupVersionKind<'a>,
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

        let gvk = self.gvk;
        json!({
            "operationId": id.replacen('*', &format!("{group}{version}"), 1),
            "tags": [format!("{tag}_{}", self.info.version)],
            "description": description,
            "responses": responses,
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": { "group": gvk.group, "version": gvk.version, "kind": gvk.kind },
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
        with_required_body(with_query_params(operation, &[WRITE]), &["*/*"], &self.definition)
    }

    pub fn put(&self) -> Value {
        let description = format!("replace {}", self.subject);
        let operation =
            self.operation("put", &format!("replace*{}", self.name), &[200, 201], &self.definition, description);
        with_required_body(with_query_params(operation, &[WRITE]), &["*/*"], &self.definition)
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
        with_required_body(with_query_params(operation, &[WRITE, FORCE]), &types, &format!("{META}.Patch"))
    }

    pub fn delete(&self) -> Value {
        let id = format!("delete*{}", self.name);
        let description = format!("delete {}", with_article(self.info.kind));
        let response_definition = if self.returns_deleted { self.definition.clone() } else { format!("{META}.Status") };
        let operation = self.operation("delete", &id, &[200, 202], &response_definition, description);
        with_body(with_query_params(operation, &[DELETE]), &["*/*"], &format!("{META}.DeleteOptions"))
    }

    pub fn delete_collection(&self) -> Value {
        let id = format!("delete*Collection{}", self.name);
        let description = format!("delete collection of {}", self.info.kind);
        let operation = self.operation("deletecollection", &id, &[200], &format!("{META}.Status"), description);
        with_body(with_query_params(operation, &[LIST, DELETE]), &["*/*"], &format!("{META}.DeleteOptions"))
    }

    pub fn connect(&self, method: &str) -> Value {
        let description =
            format!("connect {} requests to {}", method.to_uppercase(), self.subject.replace("the specified ", ""));
        self.operation("connect", &format!("connect*{}{}", capitalized(method), self.name), &[200], "", description)
    }
}

fn with_body(mut operation: Value, types: &[&str], definition: &str) -> Value {
    operation["requestBody"] = json!({ "content": content(types, definition) });
    operation
}

fn with_required_body(operation: Value, types: &[&str], definition: &str) -> Value {
    let mut operation = with_body(operation, types, definition);
    operation["requestBody"]["required"] = true.into();
    operation
}

struct QueryParam {
    name: &'static str,
    schema_type: &'static str,
    description: &'static str,
}

impl QueryParam {
    const fn string(name: &'static str, description: &'static str) -> Self {
        Self { name, schema_type: "string", description }
    }

    const fn integer(name: &'static str, description: &'static str) -> Self {
        Self { name, schema_type: "integer", description }
    }

    const fn boolean(name: &'static str, description: &'static str) -> Self {
        Self { name, schema_type: "boolean", description }
    }
}

fn with_query_params(mut operation: Value, queries: &[&[QueryParam]]) -> Value {
    let all = queries.iter().copied().flatten().map(|QueryParam { name, schema_type, description }| {
        json!({
            "name": name, "in": "query", "description": description,
            "schema": { "type": schema_type, "uniqueItems": true },
        })
    });
    operation["parameters"] = all.collect();
    operation
}

const WRITE: &[QueryParam] = &[
    QueryParam::string("dryRun", "If set to All, the request is processed but not persisted."),
    QueryParam::string("fieldManager", "The name of the actor making the changes, at most 128 printable characters."),
    QueryParam::string(
        "fieldValidation",
        "How to handle unknown and duplicate fields: Ignore, Warn (the default) or Strict.",
    ),
];

const FORCE: &[QueryParam] =
    &[QueryParam::boolean("force", "Force an apply request to take ownership of conflicting fields.")];

const DELETE: &[QueryParam] = &[
    QueryParam::string("dryRun", "If set to All, the request is processed but not persisted."),
    QueryParam::integer(
        "gracePeriodSeconds",
        "Seconds before the object is deleted; 0 deletes immediately. The default depends on the kind.",
    ),
    QueryParam::boolean("orphanDependents", "Deprecated: use propagationPolicy."),
    QueryParam::string("propagationPolicy", "How dependents are garbage collected: Orphan, Background or Foreground."),
];

const LIST: &[QueryParam] = &[
    QueryParam::string("continue", "The continue token from the previous page."),
    QueryParam::string("fieldSelector", "Selects objects by their fields."),
    QueryParam::string("labelSelector", "Selects objects by their labels."),
    QueryParam::integer("limit", "The maximum number of objects to return in one page."),
    QueryParam::string("resourceVersion", "The resource version to serve the request from; see resourceVersionMatch."),
    QueryParam::string("resourceVersionMatch", "How resourceVersion is applied: Exact or NotOlderThan."),
    QueryParam::integer("timeoutSeconds", "Timeout for the request, in seconds."),
];

const WATCH: &[QueryParam] = &[
    QueryParam::boolean("allowWatchBookmarks", "Request watch events of type BOOKMARK."),
    QueryParam::boolean(
        "sendInitialEvents",
        "Start the watch with events for the existing objects, followed by a bookmark.",
    ),
    QueryParam::boolean("watch", "Watch for changes and return them as a stream."),
];
