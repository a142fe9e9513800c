//! Pod and container lifecycle tests.

use crate::kit::{TestHost, log, pod, status, wait_for_exit};
use crate::pods::common::leftovers;
use raftsman_runtime::interface::{ContainerPhase, LogOptions, Pods as _, RuntimeError};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn reports_exit_status_and_logs() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let created = pods.create_pod(&pod("a")).await.unwrap();
    assert!(created.ready && created.netns.unwrap().exists());
    pods.set_addresses("a", &["10.244.1.7".parse().unwrap()]).await.unwrap();

    let mut spec = machine.shell(
        "main",
        "echo out; echo err >&2; echo $FROM_IMAGE $MINE $HOSTNAME; grep pod-a /etc/hosts; cat /etc/resolv.conf; \
         hostname; ls /gone; echo last words > /dev/termination-log; exit 7",
    );
    spec.env = vec![("MINE".to_owned(), "1".to_owned())];
    let id = pods.start_container("a", &spec).await.unwrap();
    assert_eq!(id.len(), 64);
    assert_eq!(pods.start_container("a", &spec).await.unwrap(), id, "start_container is idempotent");

    let exited = wait_for_exit(&pods, "a", "main").await;
    assert_eq!((exited.code, exited.signal, exited.oom_killed), (7, None, false));
    assert_eq!(exited.message, "last words\n");

    // The paths that log collectors expect.
    let logs = &machine.config.log_dir;
    let file = logs.join("pods/default_pod-a_a/main/0.log");
    assert!(std::fs::read_to_string(&file).unwrap().contains(" stdout F out\n"));
    let link = logs.join(format!("containers/pod-a_default_main-{id}.log"));
    assert_eq!(std::fs::canonicalize(&link).unwrap(), std::fs::canonicalize(&file).unwrap());

    let text = log(&pods, "a", "main", LogOptions::default()).await;
    let expected =
        ["out", "err", "yes 1 pod-a", "10.244.1.7\tpod-a", "nameserver 10.96.0.10", "pod-a"].map(str::to_owned);
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.sort();
    let mut sorted = expected.to_vec();
    sorted.sort();
    assert_eq!(lines, sorted);

    let tail = LogOptions { tail_lines: Some(1), ..LogOptions::default() };
    assert_eq!(log(&pods, "a", "main", tail).await.lines().count(), 1);

    // Restart the container and read the previous instance's log.
    spec.attempt = 1;
    spec.command[2] = "echo second".to_owned();
    pods.start_container("a", &spec).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "second\n");
    let previous = LogOptions { previous: true, ..LogOptions::default() };
    assert_eq!(log(&pods, "a", "main", previous).await.lines().count(), 6);

    pods.remove_container("a", "main", 0).await.unwrap();
    assert_eq!(pods.pod("a").await.unwrap().containers.len(), 1);
    assert!(!file.exists() && std::fs::symlink_metadata(&link).is_err());

    pods.remove_pod("a").await.unwrap();
    for kind in ["pods", "containers"] {
        assert_eq!(std::fs::read_dir(logs.join(kind)).unwrap().count(), 0, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn termination_message_from_log_is_verbatim() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell("main", "echo -n DONE; exit 1");
    spec.termination_message_from_log = true;
    spec.image_digest = "registry.example.com/bb@sha256:1".to_owned();
    pods.start_container("a", &spec).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "main").await.message, "DONE");
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "DONE");
    assert_eq!(status(&pods, "a", "main").await.image_id, "registry.example.com/bb@sha256:1");
}

#[tokio::test(flavor = "multi_thread")]
async fn start_failures_report_cause() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    for (attempt, (command, expected)) in [
        ("no-such-program", "not found in $PATH"),
        ("/bin/no-such-program", "no such file"),
        ("/bin/not-executable", "Permission denied"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut spec = machine.shell("main", "");
        spec.attempt = u32::try_from(attempt).unwrap();
        spec.command = vec![command.to_owned()];

        let error = pods.start_container("a", &spec).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        let ContainerPhase::Exited { started_at: None, exit } = status(&pods, "a", "main").await.phase else {
            panic!("not recorded");
        };
        assert_eq!(exit.code, 128);
        assert!(exit.message.contains(expected));
    }

    let missing = without_image(&machine);
    assert!(matches!(pods.start_container("a", &missing).await, Err(RuntimeError::ImageAbsent(_))));
    assert!(matches!(pods.pod("b").await, Err(RuntimeError::NotFound(_))));
}

fn without_image(machine: &TestHost) -> raftsman_runtime::interface::ContainerSpec {
    let mut spec = machine.shell("other", "true");
    spec.image_id = format!("sha256:{}", "0".repeat(64));
    spec
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_by_signal_then_by_force() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let polite = machine.shell("polite", "trap 'exit 3' TERM; echo ready; while :; do sleep 0.1; done");
    let stubborn = machine.shell("stubborn", "trap '' TERM; echo ready; while :; do sleep 0.1; done");
    for spec in [&polite, &stubborn] {
        pods.start_container("a", spec).await.unwrap();
        let follow = LogOptions { follow: true, ..LogOptions::default() };
        let mut ready = pods.logs("a", &spec.name, follow).await.unwrap();
        assert_eq!(ready.next().await.unwrap().unwrap(), "ready\n");
    }

    pods.stop_container("a", "polite", Duration::from_secs(20)).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "polite").await.code, 3);

    pods.stop_container("a", "stubborn", Duration::from_millis(300)).await.unwrap();
    let killed = wait_for_exit(&pods, "a", "stubborn").await;
    assert_eq!((killed.code, killed.signal, killed.oom_killed), (137, Some(9), false));
    pods.stop_container("a", "stubborn", Duration::from_secs(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_twenty_pods_concurrently() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let start = Instant::now();
    let starts = (0..20).map(|number| {
        let pods = pods.clone();
        let uid = format!("p{number}");
        let spec = machine.shell("main", "sleep 1000");
        async move {
            pods.create_pod(&pod(&uid)).await.unwrap();
            pods.start_container(&uid, &spec).await.unwrap();
        }
    });
    futures::future::join_all(starts).await;
    println!("20 pods in {:?}", start.elapsed());

    let listed = pods.pods().await.unwrap();
    assert_eq!(listed.len(), 20);
    assert!(listed.iter().all(|pod| matches!(pod.containers[0].phase, ContainerPhase::Running { .. })));

    futures::future::join_all((0..20).map(|number| {
        let pods = pods.clone();
        let uid = format!("p{number}");
        async move { pods.remove_pod(&uid).await.unwrap() }
    }))
    .await;
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_pods_leave_nothing() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let mut shared = pod("b");
    shared.share_pid = true;
    for spec in [pod("a"), shared] {
        pods.create_pod(&spec).await.unwrap();
        pods.start_container(&spec.uid, &machine.shell("one", "sleep 1000 & sleep 1000")).await.unwrap();
        pods.start_container(&spec.uid, &machine.shell("two", "exit 1")).await.unwrap();
    }
    assert!(!leftovers(&machine).is_empty());

    pods.remove_pod("a").await.unwrap();
    pods.remove_pod("b").await.unwrap();
    pods.remove_pod("b").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
    assert!(pods.pods().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn termination_message_falls_back_to_log_tail() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let loud = "i=0; while [ $i -lt 100 ]; do echo line $i; i=$((i+1)); done";
    let tail: String = (20..100).map(|n| format!("line {n}\n")).collect();

    for (name, script, from_log, expected) in [
        ("failed", format!("{loud}; exit 1"), true, tail.as_str()),
        ("well", format!("{loud}; exit 0"), true, ""),
        ("file", format!("{loud}; exit 1"), false, ""),
        ("words", format!("{loud}; echo mine > /dev/termination-log; exit 1"), true, "mine\n"),
    ] {
        let mut spec = machine.shell(name, &script);
        spec.termination_message_from_log = from_log;
        pods.start_container("a", &spec).await.unwrap();
        assert_eq!(wait_for_exit(&pods, "a", name).await.message, expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_pod_fails_lookups_by_name_only_while_it_may_run() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("main", "exec sleep 1000")).await.unwrap();
    assert_eq!(pods.pods_named("default", "pod-a").await.unwrap().len(), 1);

    let directory = pods.pod_dir("a");
    let make_unreadable = |file: &str| {
        std::fs::remove_file(directory.join(file)).unwrap();
        std::fs::create_dir(directory.join(file)).unwrap();
    };

    make_unreadable("root.json");
    let message = pods.pods_named("default", "pod-a").await.unwrap_err().to_string();
    assert!(message.contains("root.json") && message.contains("reboot the node"), "{message}");
    assert!(pods.pods_named("default", "other").await.unwrap().is_empty());

    std::fs::remove_dir(directory.join("root.json")).unwrap();
    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    pods.stop_supervisor("a").await.unwrap();

    make_unreadable("pod.json");
    assert!(pods.pods_named("default", "pod-a").await.unwrap().is_empty());
}
