use crate::logs::retained::{HostsWithoutLogs, Outcome, search};
use crate::logs::{LogsOptions, run};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Parser)]
struct LogsArgs {
    #[command(flatten)]
    options: LogsOptions,
}

fn options(line: &str) -> LogsOptions {
    LogsArgs::try_parse_from(std::iter::once("logs").chain(line.split_whitespace())).unwrap().options
}

/// A stream with these lines, and then the `rest`.
fn response(lines: &[&str], rest: &[Value]) -> FakeResponse {
    let stream = json!({
        "type": "stream", "id": "n1/k", "source": "containers", "node": "n1", "namespace": "a", "pod": "web", "container": "c",
    });
    let lines = lines.iter().enumerate().map(|(offset, text)| {
        let time = "2026-01-01T00:00:00.000000000Z";
        json!({
            "type": "line", "stream": "n1/k", "offset": offset, "time": time, "channel": "stdout",
            "level": "info", "text": text,
        })
    });
    let frames = std::iter::once(stream).chain(lines).chain(rest.iter().cloned());
    FakeResponse::Json(200, frames.map(|frame| frame.to_string() + "\n").collect())
}

fn end() -> Value {
    json!({"type": "end", "truncated": false})
}

fn status(code: u16, message: &str) -> FakeResponse {
    FakeResponse::Json(code, json!({"kind": "Status", "code": code, "message": message}).to_string())
}

async fn output(line: &str, respond: impl Fn(&str) -> FakeResponse + Send + Sync + 'static) -> (String, Outcome) {
    let fake = FakeCluster::new();
    let server = fake.server(respond).await;
    let cluster = fake.cluster(&[server.address]).await;
    let options = options(line);
    let mut out = Vec::new();
    let outcome =
        search(&cluster, &options, options.query("a").unwrap(), HostsWithoutLogs::GiveUp, &mut out).await.unwrap();
    (String::from_utf8(out).unwrap(), outcome)
}

#[test]
fn flags_become_parameters() {
    for (line, expected) in [
        ("-A", "tail=10"),
        ("--grep x --since 90s -c main", "namespace=a&container=main&sinceSeconds=90&regex=x"),
        ("web", "namespace=a&pod=web&defaultContainer=true&instance=latest"),
        ("pod/web side -p", "namespace=a&pod=web&container=side&instance=previous"),
        ("deploy/web --text x -C 2", "namespace=a&workload=deploy%2Fweb&context=2&text=x"),
        ("web --text a --text b", "namespace=a&pod=web&defaultContainer=true&text=a&text=b"),
        ("web-* -A --since 1d1s --exclude x", "pod=web-*&sinceSeconds=86401&exclude=x"),
        ("-A --level WARNING --count-by pod", "level=warn&countBy=pod"),
        ("--hosts --node m1 --limit 5", "source=hosts&node=m1&limit=5"),
    ] {
        assert_eq!(options(line).query("a").unwrap().encode(), expected, "{line}");
    }
}

#[test]
fn without_a_filter_only_existing_pods_are_read() {
    for line in ["-A", "-A -f --tail 5", "--node n1", "-l app=web -f", "-A -p --grep x", "web -f --grep x"] {
        assert!(!options(line).searches_retained_logs(), "{line}");
    }
    for line in ["--grep x", "-A --since 1h", "--node n1 --limit 5", "-A -p --text x", "web -o json", "web --grep x"] {
        assert!(options(line).searches_retained_logs(), "{line}");
    }
}

#[tokio::test]
async fn a_log_is_not_printed_again_if_its_pod_disappears_midway() {
    let fake = FakeCluster::new();
    let pod = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
    let respond = move |line: &str| match (line.contains("container=a"), line.contains("container=b")) {
        (true, _) => FakeResponse::Json(200, "one\n".to_owned()),
        (_, true) => status(404, "pods \"web\" not found"),
        _ => FakeResponse::Json(200, pod.to_string()),
    };
    let server = fake.server(respond).await;

    let mut options = options("web --all-containers");
    options.target = fake.target(&[server.address]);

    assert!(format!("{:#}", run(&options).await.unwrap_err()).contains("not found"));
    assert!(!server.requests.lock().unwrap().iter().any(|line| line.contains("/logs?")));
}

#[tokio::test]
async fn log_text_cannot_control_the_terminal() {
    let respond = |_: &str| response(&["a\x1b[2J\u{9b}"], &[end()]);
    assert_eq!(output("-A --text a", respond).await.0.split_once(' ').unwrap().1, "a^[[2J\\u009b\n");
    let json = output("-A -o json", respond).await.0;
    assert!(!json.trim_end().contains(char::is_control), "{json}");
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((json["pod"].as_str(), json["text"].as_str()), (Some("web"), Some("a\x1b[2J\u{9b}")));
}

#[tokio::test]
async fn a_response_that_breaks_off_is_resumed_without_duplicates() {
    let has_failed = AtomicBool::new(false);
    let respond = move |line: &str| {
        if line.contains("/logs?") && !has_failed.swap(true, Ordering::SeqCst) {
            response(&["one"], &[])
        } else {
            response(&["one", "two"], &[json!({"type": "warning", "host": "n1", "message": "down"}), end()])
        }
    };
    let expected = ("one\ntwo\n".to_owned(), Outcome::Searched { has_lines: true, code: ExitCode::FAILURE });
    assert_eq!(output("web", respond).await, expected);
}

#[tokio::test]
async fn another_host_that_is_down_fails_a_search_but_not_the_log_of_a_pod() {
    let respond = |_: &str| response(&["one"], &[json!({"type": "warning", "host": "m1", "message": "down"}), end()]);

    assert_eq!(output("web", respond).await.1, Outcome::Searched { has_lines: true, code: ExitCode::SUCCESS });
    assert_eq!(output("-A", respond).await.1, Outcome::Searched { has_lines: true, code: ExitCode::FAILURE });
}

#[tokio::test]
async fn hosts_without_logs_are_recognized() {
    let disabled = json!({"type": "warning", "host": "n2", "message": "disabled", "unsupported": true});
    assert_eq!(output("-A", move |_| response(&[], &[disabled.clone(), end()])).await.1, Outcome::Unsupported);
    assert_eq!(output("-A", |_| status(404, "not found")).await.1, Outcome::Unsupported);
}

#[tokio::test]
async fn a_pod_without_retained_logs_is_not_found() {
    let fake = FakeCluster::new();
    let respond = |line: &str| {
        if line.contains("/logs?") { status(400, "no retained lines") } else { status(404, "pods \"web\" not found") }
    };
    let server = fake.server(respond).await;
    let mut options = options("web");
    options.target = fake.target(&[server.address]);
    assert!(run(&options).await.unwrap_err().to_string().contains("pods \"web\" not found"));
    assert!(server.requests.lock().unwrap().iter().any(|line| line.contains("/logs?namespace=default&pod=web")));
}

#[tokio::test]
async fn a_search_resolves_a_service_and_rejects_an_unknown_pod() {
    let respond = |line: &str| {
        let services = json!({"resource": "services", "singularResource": "service", "shortNames": ["svc"],
            "responseKind": {"kind": "Service"}, "scope": "Namespaced"});
        let group = json!({"metadata": {}, "versions": [{"version": "v1", "resources": [services]}]});

        if line.contains("/logs?namespace=default&labelSelector=app%3Dweb") {
            response(&["x"], &[end()])
        } else if line.contains("/logs?") {
            status(400, "not found")
        } else if line.contains("/services/web") {
            FakeResponse::Json(200, json!({"spec": {"selector": {"app": "web"}}}).to_string())
        } else if line.contains("/pods") {
            status(404, "not found")
        } else {
            FakeResponse::Json(200, json!({"kind": "APIGroupDiscoveryList", "items": [group]}).to_string())
        }
    };
    let fake = FakeCluster::new();
    let server = fake.server(respond).await;

    for (line, succeeds) in [("svc/web --text x", true), ("absent --text x", false)] {
        let mut options = options(line);
        options.target = fake.target(&[server.address]);
        let result = run(&options).await;
        assert_eq!(result.is_ok(), succeeds, "{line}: {result:?}");
    }
}

#[tokio::test]
async fn grep_of_a_named_pod_fails_only_if_its_own_log_is_out_of_reach() {
    for (log_status, expected) in [(200, ExitCode::SUCCESS), (404, ExitCode::FAILURE)] {
        let pod = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"containers": [{"name": "c"}]}});
        let respond = move |line: &str| {
            if line.contains("/logs?") {
                response(&["x"], &[json!({"type": "warning", "host": "n2", "message": "down"}), end()])
            } else if line.contains("/log?") {
                status(log_status, "")
            } else {
                FakeResponse::Json(200, pod.to_string())
            }
        };
        let fake = FakeCluster::new();
        let server = fake.server(respond).await;

        let mut options = options("web --grep x");
        options.target = fake.target(&[server.address]);
        assert_eq!(run(&options).await.unwrap(), expected);
    }
}

#[test]
fn a_filter_does_not_change_which_lines_a_workload_has() {
    for name in [
        "deploy/web",
        "job/web -c main",
        "svc/web",
        "--workload web",
        "--workload sts/web -f",
        "web-*",
        "cronjob/web",
        "-l app=web",
        "-A -l app=web",
    ] {
        let unfiltered = options(name);
        assert!(unfiltered.searches_retained_logs(), "{name}");

        for filter in ["--text x", "--grep x"] {
            let mut query = options(&format!("{name} {filter}")).query("a").unwrap();
            query.texts.clear();
            query.regexes.clear();

            assert_eq!(query, unfiltered.query("a").unwrap(), "{name} {filter}");
        }
    }
}

#[tokio::test]
async fn a_workload_without_a_filter_keeps_the_format_of_kubectl() {
    assert_eq!(output("deploy/web", |_| response(&["one"], &[end()])).await.0, "one\n");
}

#[tokio::test]
async fn a_name_that_the_master_rejects_is_an_error() {
    let respond = |line: &str| {
        if line.contains("/logs?") {
            status(400, "no retained lines")
        } else {
            FakeResponse::Json(200, json!({"items": []}).to_string())
        }
    };
    let fake = FakeCluster::new();
    let server = fake.server(respond).await;

    for flag in ["--workload=", "--workload=job/", "--node=", "--container="] {
        for rest in ["--text x", "--text x -f", "-A"] {
            let mut options = options(&format!("{flag}typo {rest}"));
            options.target = fake.target(&[server.address]);

            let error = format!("{:#}", run(&options).await.unwrap_err());
            assert!(error.contains("no retained lines"), "{flag} {rest}: {error}");
        }
    }
}

#[tokio::test]
async fn an_unfiltered_workload_is_read_from_its_nodes_unless_that_leaves_out_lines() {
    let stream = |pod_uid: &str, container: &str, restarts: u32| {
        json!({
            "type": "stream", "id": "n1/k", "source": "containers", "node": "n1",
            "podUid": pod_uid, "container": container, "restartCount": restarts,
        })
    };
    let failure = |host: &str| json!({"type": "warning", "host": host, "message": "down"});
    let latest = || stream("live", "c", 1);

    for (arguments, pod_count, frames, expected) in [
        ("job/web", 1, vec![latest(), failure("n2")], "from the node"),
        ("job/web", 1, vec![latest(), failure("n1")], "from the search"),
        ("job/web", 1, vec![latest(), stream("live", "c", 0)], "from the search"),
        ("job/web", 1, vec![latest(), stream("deleted", "c", 1)], "from the search"),
        ("job/web", 1, vec![latest(), stream("live", "sidecar", 0)], "from the search"),
        ("job/web --all-containers", 1, vec![latest(), stream("live", "sidecar", 0)], "from the node"),
        ("job/web --all-pods", 2, vec![latest()], "from the node"),
        ("job/web", 0, vec![latest()], "from the search"),
        ("job/web", 2, vec![latest()], "from the search"),
        ("job/web --grep x", 1, vec![latest()], "from the search"),
        ("-l app=web", 2, vec![latest()], "from the node"),
        ("-l app=web", 2, vec![latest(), stream("deleted", "c", 1)], "from the search"),
        ("-l added=later", 1, vec![stream("deleted", "c", 1)], "from the node"),
    ] {
        let retained: String = frames.into_iter().chain([end()]).map(|frame| frame.to_string() + "\n").collect();
        let respond = move |line: &str| {
            let jobs = json!({"resource": "jobs", "singularResource": "job", "responseKind": {"kind": "Job"}, "scope": "Namespaced"});
            let group = json!({"metadata": {"name": "batch"}, "versions": [{"version": "v1", "resources": [jobs]}]});
            let pod = json!({
                "metadata": {"name": "web", "namespace": "default", "uid": "live"},
                "spec": {"containers": [{"name": "c"}, {"name": "sidecar"}]},
                "status": {"phase": "Running", "containerStatuses": [{"name": "c", "restartCount": 1}]},
            });

            if line.contains("&tail=1") {
                FakeResponse::Json(200, retained.clone())
            } else if line.contains("/logs?") {
                status(403, "from the search")
            } else if line.contains("/pods/web/log") {
                status(403, "from the node")
            } else if line.contains("/pods") {
                FakeResponse::Json(200, json!({"items": vec![pod; pod_count]}).to_string())
            } else if line.contains("/jobs/web") {
                FakeResponse::Json(200, json!({"spec": {"selector": {"matchLabels": {"app": "web"}}}}).to_string())
            } else {
                FakeResponse::Json(200, json!({"kind": "APIGroupDiscoveryList", "items": [group]}).to_string())
            }
        };
        let fake = FakeCluster::new();
        let server = fake.server(respond).await;

        let mut options = options(arguments);
        options.target = fake.target(&[server.address]);

        let error = format!("{:#}", run(&options).await.unwrap_err());
        assert!(error.contains(expected), "{arguments} with {pod_count} pods: {error}");
    }
}
