//! Request path parsing, like upstream's `RequestInfoFactory`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/request/requestinfo.go`.

use percent_encoding::percent_decode_str;

/// A parsed request path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Path {
    /// `/`.
    Root,
    /// `/healthz`, `/livez` or `/readyz`, optionally followed by the name of a check.
    Health(String),
    /// `/version`.
    Version,
    /// `/metrics`.
    Metrics,
    /// `/metrics/slis`.
    HealthMetrics,
    /// `/api`.
    Core,
    /// `/apis`.
    Groups,
    /// `/apis/GROUP`.
    Group(String),
    /// `/api/v1` and `/apis/GROUP/VERSION`.
    GroupVersion(String, String),
    /// `/openid/v1/jwks`: the keys that sign service accounts' tokens.
    TokenKeys,
    /// `/.well-known/openid-configuration`.
    TokenIssuer,
    /// `/openapi/v2`.
    OpenApiV2,
    /// `/openapi/v3`.
    OpenApiV3,
    /// `/openapi/v3/…`, with the rest of the path.
    OpenApiV3Document(String),
    /// `/debug/api_priority_and_fairness/…`, with the name of the dump.
    Fairness(String),
    /// `/raftsman/v1/status`: the store as this master sees it.
    StoreStatus,
    /// `/raftsman/v1/backup`.
    Backup,
    /// `/raftsman/v1/…`, with the remaining segments.
    Operation(Vec<String>),
    /// `/dashboard/…`: a static file of the dashboard that browsers get at `/`.
    Dashboard(String),
    /// An API resource.
    Resource(ResourcePath),
    /// A path that is not served.
    Unknown,
}

/// The path of an API object, collection or subresource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ResourcePath {
    /// Empty for core.
    pub group: String,
    /// `v1`.
    pub version: String,
    /// `pods`.
    pub plural: String,
    /// Empty for cluster-scoped objects and all namespaces.
    pub namespace: String,
    /// Empty for collections.
    pub name: String,
    /// Empty for the main resource.
    pub subresource: String,
    /// The path after the subresource, with its slashes (`/a/b/` of a proxied path).
    pub rest: String,
    /// Whether the path has the deprecated form `/watch/…`.
    pub watch: bool,
    pub empty: EmptySegment,
}

/// An empty namespace or name in a path, usually from a client variable that was never set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum EmptySegment {
    #[default]
    No,
    /// `/namespaces//pods`: means all namespaces, for reads only.
    Namespace,
    /// `/pods/`: means the collection, for reads only.
    Name,
}

pub(crate) fn parse(path: &str) -> Path {
    if path == "/" {
        return Path::Root;
    }

    let path = path.strip_prefix('/').unwrap_or(path);
    let (path, trailing_slash) = path.strip_suffix('/').map_or((path, false), |path| (path, true));
    let decoded: Vec<String> =
        path.split('/').map(|segment| percent_decode_str(segment).decode_utf8_lossy().into_owned()).collect();
    let segments: Vec<&str> = decoded.iter().map(String::as_str).collect();

    match segments.as_slice() {
        ["api", version, rest @ ..] if !version.is_empty() && !rest.is_empty() => {
            resource("", version, rest, trailing_slash)
        }
        ["apis", group, version, rest @ ..] if !group.is_empty() && !version.is_empty() && !rest.is_empty() => {
            resource(group, version, rest, trailing_slash)
        }
        segments if segments.contains(&"") => Path::Unknown,
        ["healthz" | "livez" | "readyz", ..] => Path::Health(segments.join("/")),
        ["version"] => Path::Version,
        ["metrics"] => Path::Metrics,
        ["metrics", "slis"] => Path::HealthMetrics,
        ["debug", "api_priority_and_fairness", name] => Path::Fairness((*name).to_owned()),
        ["raftsman", "v1", "status"] => Path::StoreStatus,
        ["raftsman", "v1", "backup"] => Path::Backup,
        ["raftsman", "v1", rest @ ..] if !rest.is_empty() && !trailing_slash => {
            Path::Operation(rest.iter().map(|segment| (*segment).to_owned()).collect())
        }
        ["dashboard", name] if !trailing_slash => Path::Dashboard((*name).to_owned()),
        ["api"] => Path::Core,
        ["apis"] => Path::Groups,
        ["apis", group] => Path::Group((*group).to_owned()),
        ["api", version] => Path::GroupVersion(String::new(), (*version).to_owned()),
        ["apis", group, version] => Path::GroupVersion((*group).to_owned(), (*version).to_owned()),
        ["openid", "v1", "jwks"] => Path::TokenKeys,
        [".well-known", "openid-configuration"] => Path::TokenIssuer,
        ["openapi", "v2"] => Path::OpenApiV2,
        ["openapi", "v3"] => Path::OpenApiV3,
        ["openapi", "v3", rest @ ..] => Path::OpenApiV3Document(rest.join("/")),
        _ => Path::Unknown,
    }
}

fn resource(group: &str, version: &str, rest: &[&str], trailing_slash: bool) -> Path {
    let (watch, rest) = match rest {
        ["watch", rest @ ..] => (true, rest),
        rest => (false, rest),
    };

    let mut empty = EmptySegment::No;
    let (namespace, rest) = match rest {
        ["namespaces", "", rest @ ..] => {
            empty = EmptySegment::Namespace;
            ("", rest)
        }
        // A Namespace object, or one of its subresources.
        ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", rest),
        ["namespaces", namespace, rest @ ..] => (*namespace, rest),
        rest => ("", rest),
    };

    let Some((plural, rest)) = rest.split_first() else {
        return Path::Unknown;
    };
    if plural.is_empty() || rest.iter().take(2).any(|segment| segment.is_empty()) {
        return Path::Unknown;
    }
    // A watch returns whole objects, which a permission on a subresource does not cover.
    if watch && rest.len() > 1 {
        return Path::Unknown;
    }

    if trailing_slash && rest.is_empty() {
        empty = EmptySegment::Name;
    }

    let segment_at = |index: usize| rest.get(index).map_or(String::new(), |segment| (*segment).to_owned());
    let mut suffix: String = rest.iter().skip(2).map(|segment| format!("/{segment}")).collect();
    if trailing_slash && (rest.len() > 2 || segment_at(1) == "proxy") {
        suffix.push('/');
    }

    Path::Resource(ResourcePath {
        group: group.to_owned(),
        version: version.to_owned(),
        plural: (*plural).to_owned(),
        namespace: namespace.to_owned(),
        name: segment_at(0),
        subresource: segment_at(1),
        rest: suffix,
        watch,
        empty,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(path: &str) -> String {
        match parse(path) {
            Path::Resource(r) => {
                format!(
                    "{}|{}|{}|{}|{}|{}|{}",
                    r.group, r.version, r.plural, r.namespace, r.name, r.subresource, r.watch
                )
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn parses_paths() {
        for (path, expected) in [
            ("/api/v1/pods", "|v1|pods||||false"),
            ("/api/v1/namespaces", "|v1|namespaces||||false"),
            ("/api/v1/namespaces/x", "|v1|namespaces||x||false"),
            ("/api/v1/namespaces/x/finalize", "|v1|namespaces||x|finalize|false"),
            ("/api/v1/namespaces/x/pods", "|v1|pods|x|||false"),
            ("/api/v1/namespaces/x/pods/p/log", "|v1|pods|x|p|log|false"),
            ("/api/v1/watch/namespaces/x/pods", "|v1|pods|x|||true"),
            ("/api/v1/nodes/n1", "|v1|nodes||n1||false"),
            ("/apis/apps/v1/namespaces/x/deployments/d/scale", "apps|v1|deployments|x|d|scale|false"),
            ("/apis/apps/v1", "GroupVersion(\"apps\", \"v1\")"),
            ("/openapi/v2", "OpenApiV2"),
            ("/openapi/v3/apis/apps/v1", "OpenApiV3Document(\"apis/apps/v1\")"),
            ("/raftsman/v1/members/m4", "Operation([\"members\", \"m4\"])"),
            ("/readyz/raft", "Health(\"readyz/raft\")"),
            ("/dashboard/x.js", "Dashboard(\"x.js\")"),
            ("/dashboard/x/y.js", "Unknown"),
            ("/favicon.ico", "Unknown"),
            ("/api/v1/", "GroupVersion(\"\", \"v1\")"),
            ("/api/v1/namespaces/x/", "|v1|namespaces||x||false"),
        ] {
            assert_eq!(describe(path), expected, "{path}");
        }
    }

    #[test]
    fn an_empty_name_is_never_the_next_segment() {
        let empty = |path: &str| match parse(path) {
            Path::Resource(r) => Some((r.plural, r.namespace, r.name, r.empty)),
            Path::Unknown => None,
            other => panic!("{path}: {other:?}"),
        };
        let expected =
            |plural: &str, name: &str, empty| Some((plural.to_owned(), String::new(), name.to_owned(), empty));

        assert_eq!(empty("/api/v1/namespaces/"), expected("namespaces", "", EmptySegment::Name));
        assert_eq!(empty("/api/v1/namespaces//pods"), expected("pods", "", EmptySegment::Namespace));
        assert_eq!(empty("/api/v1/namespaces//pods/p"), expected("pods", "p", EmptySegment::Namespace));
        assert_eq!(empty("/api/v1/nodes/n/"), expected("nodes", "n", EmptySegment::No));

        for (path, rest) in [("", ""), ("/", "/"), ("/a//b", "/a//b"), ("/a/", "/a/")] {
            let Path::Resource(proxied) = parse(&format!("/api/v1/namespaces/x/pods/p/proxy{path}")) else { panic!() };
            assert_eq!((proxied.subresource.as_str(), proxied.rest.as_str()), ("proxy", rest));
        }

        for path in [
            "//",
            "//api/v1/pods",
            "/api//v1/pods",
            "/api/v1//pods",
            "/api/v1/namespaces//",
            "/api/v1/namespaces/x//pods",
            "/api/v1/namespaces/x/pods//log",
            "/apis//v1/x",
            "/raftsman/v1//members",
            "/raftsman/v1/members/",
        ] {
            assert_eq!(empty(path), None, "{path}");
        }
    }
}
