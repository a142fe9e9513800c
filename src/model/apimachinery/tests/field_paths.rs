//! Checks the dotted field paths in the workspace's production code against the schema.
//!
//! `value::At` reads a misspelled path as empty. The type of the value is not known here, so a path passes if it is
//! valid for any built-in type.

use raftsman_apimachinery::schema::{TypeFacts, facts};
use regex::Regex;
use std::collections::BTreeSet;
use std::path::Path;
use walkdir::WalkDir;

/// Literals that the scan finds and that are rightly not paths of a built-in type.
const NOT_IN_SCHEMA: &[&str] = &[
    // AdmissionReview and ConversionReview.
    "convertedObjects",
    "patch",
    "response",
    "response.uid",
    "result.message",
    "result.status",
    "status.code",
    "status.details",
    "warnings",
    // Table, and the object of a watch event.
    "cells",
    "columnDefinitions",
    "rows",
    "object.metadata.namespace",
    "object.status.message",
    "object.status.reason",
    // Kubeconfig files.
    "cluster",
    "current-context",
    "insecure-skip-tls-verify",
    "tls-server-name",
    "tokenFile",
    // ExecCredential.
    "clientCertificateData",
    "clientKeyData",
    // OIDC claims.
    "aud",
    // Gateway API.
    "controllerName",
    "spec.addresses",
    "spec.gatewayClassName",
    "spec.parametersRef",
    "spec.targetRefs",
    "status.ancestors",
    "status.parents",
    // PlacementPolicy.
    "clusters.names",
    "clusters.selector",
    "overrides",
    "rollout.hold",
    "rollout.order",
    "spec.dependencies",
    "weights",
    // The response of `/raftsman/v1/status`.
    "clusterLevel",
    // The response of `/raftsman/v1/members`, and a gateway's report.
    "authorityDays",
    "backups",
    "certificateDays",
    "conflicts",
    "controllersDown",
    "destination",
    "diskFree",
    "diskTotal",
    "full",
    "fullDisks",
    "lag",
    "lastSeenMillis",
    "leader",
    "lowDisks",
    "members",
    "outOfDisk",
    "overdue",
    "quotaBytes",
    "store",
    "term",
    "usedBytes",
    "voter",
    // Pod CIDR reservations.
    "node",
    "range",
    // Removed from a copy of `spec.dataSourceRef`, which has this field.
    "spec.dataSource.namespace",
    // Upstream's spelling in validation errors and in a field selector.
    "metadata.nodeSwapStatus.capacity",
    "spec.LoadBalancerSourceRanges",
    "spec.attachedRequired",
    "spec.persistentvolumesource",
    "status.Phase",
    "status.successful",
    // The downward API's former name of `spec.nodeName`.
    "spec.host",
    // Arguments of other methods with the same names: query parameters and suffixes of OpenAPI operation IDs.
    "timeout",
    "",
    "ForAllNamespaces",
    // Annotations of ingress-nginx, and fields of the Gateway API's custom kinds.
    "auth-secret-type",
    "auth-tls-verify-client",
    "spec.infrastructure.parametersRef",
    "spec.options",
    // A file in a support bundle.
    "status.txt",
];

/// Directories and files whose names end in these are not production code, or deal with custom kinds.
const SKIPPED: &[&str] = &["tests", "testing", "fixture", "fixtures", "node_modules", "federation"];

/// Inline test modules and comment lines.
const IGNORED_TEXT: &str = r"(?ms)^#\[cfg\(test\)\]\n[a-z() ]*mod \w+ \{$.*?^\}$|^ *//[^\n]*";

/// Patterns that capture a `path`, each with the fewest matches that show that it still fits the code.
fn patterns() -> [(String, usize); 4] {
    let function = r"(?:[^.:\w]|value::)";
    let argument = r#"(?:[^,"();]|\([^()]*\))+,\s*"#;
    let path = r#""(?P<path>[^"]*)""#;
    [
        (format!(r"(?P<receiver>\w*)\s*\.(?:at|text|int|flag|list|map|has)\(\s*{path}\s*\)"), 700),
        (format!(r"{function}(?:ensure|set|set_default|remove|at_mut|list_mut|push)\({argument}{path}"), 200),
        (format!(r"{function}copy\({argument}{argument}{path}"), 5),
        // Paths that reach those functions through a constant, a loop or a wrapper.
        (r#""(?P<path>(?:spec|status|metadata)(?:\.\w+)+)""#.to_owned(), 600),
    ]
}

fn is_path_of(owner: &TypeFacts, path: &str) -> bool {
    let (name, rest) = first_segment(path);
    owner.fields().any(|field| field.name == name && is_path_below(owner.package, field.shape, rest))
}

/// Any key of a map is valid. No path leads into a list.
fn is_path_below(package: &str, shape: &str, path: Option<&str>) -> bool {
    let Some(path) = path else { return true };
    if let Some(value_shape) = shape.strip_prefix("{}") {
        return is_path_below(package, value_shape, first_segment(path).1);
    }
    let index = facts::reference(package, shape).and_then(|definition| facts::index_of(&definition));
    index.is_some_and(|index| is_path_of(&facts::all()[index], path))
}

fn first_segment(path: &str) -> (&str, Option<&str>) {
    path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)))
}

fn is_in_schema(path: &str) -> bool {
    facts::all().iter().any(|owner| is_path_of(owner, path))
}

#[test]
fn misspelled_paths_are_not_in_the_schema() {
    for path in ["spec.strategy.type", "strategy.type", "metadata.labels.app", "properties.metadata.properties"] {
        assert!(is_in_schema(path), "{path}");
    }
    for path in ["spec.stratgy.type", "spec.type.strategy", "spec.containers.name", "metadata.labels.a.b", "spec."] {
        assert!(!is_in_schema(path), "{path}");
    }
}

#[test]
fn field_paths_in_production_code_are_in_the_schema() {
    let ignored_text = Regex::new(IGNORED_TEXT).unwrap();
    let is_skipped = |path: &Path| {
        path.file_stem().is_some_and(|stem| SKIPPED.iter().any(|name| stem.to_string_lossy().ends_with(name)))
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut sources = Vec::new();
    for entry in WalkDir::new(root).into_iter().filter_entry(|entry| !is_skipped(entry.path())) {
        let file = entry.unwrap().into_path();
        if file.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&file).unwrap();
            sources.push((file, ignored_text.replace_all(&text, "").into_owned()));
        }
    }

    let mut uses = BTreeSet::new();
    for (pattern, minimum) in patterns() {
        let regex = Regex::new(&pattern).unwrap();
        let mut count = 0;
        for (file, text) in &sources {
            for captures in regex.captures_iter(text) {
                // `Params` reads query parameters with methods of the same names.
                if captures.name("receiver").is_none_or(|receiver| receiver.as_str() != "params") {
                    uses.insert((captures.name("path").unwrap().as_str(), file));
                    count += 1;
                }
            }
        }
        assert!(count >= minimum, "only {count} literals match {pattern}");
    }

    let paths: BTreeSet<&str> = uses.iter().map(|(path, _)| *path).collect();
    let unknown: BTreeSet<&str> = paths.into_iter().filter(|path| !is_in_schema(path)).collect();
    let unlisted: Vec<_> =
        uses.iter().filter(|(path, _)| unknown.contains(path) && !NOT_IN_SCHEMA.contains(path)).collect();
    assert!(unlisted.is_empty(), "correct these paths or add them to NOT_IN_SCHEMA: {unlisted:#?}");
    let stale: Vec<_> = NOT_IN_SCHEMA.iter().filter(|path| !unknown.contains(**path)).collect();
    assert!(stale.is_empty(), "remove these paths from NOT_IN_SCHEMA: {stale:?}");
}
