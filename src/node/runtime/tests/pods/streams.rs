//! Exec, attach, and logs.

use crate::kit::{NO_IO, TestHost, log, pod, wait_for_exit};
use crate::pods::common::{collect, exec_output, exec_request};
use bytes::Bytes;
use raftsman_runtime::interface::{AttachIo, ExecRequest, LogOptions, Pods as _, TerminalSize};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::mpsc;

#[tokio::test(flavor = "multi_thread")]
async fn exec_streams_and_terminals() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("main", "sleep 1000")).await.unwrap();

    let (stdin, receiver) = mpsc::channel(4);
    let (stdout, out) = mpsc::channel(16);
    let (stderr, err) = mpsc::channel(16);
    let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), stderr: Some(stderr), resize: None };
    stdin.send(Bytes::from_static(b"typed\n")).await.unwrap();
    drop(stdin);
    let exec = pods.exec("a", exec_request("main", "cat; echo bad >&2; exit 5", false), io);
    let (code, out, err) = tokio::join!(exec, collect(out), collect(err));
    assert_eq!((code.unwrap(), out.as_str(), err.as_str()), (5, "typed\n", "bad\n"));

    let (stdin, receiver) = mpsc::channel(4);
    let (stdout, out) = mpsc::channel(16);
    let (sizes, resize) = mpsc::channel(4);
    sizes.send(TerminalSize { width: 123, height: 45 }).await.unwrap();
    let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), stderr: None, resize: Some(resize) };
    let typing = async {
        stdin.send(Bytes::from_static(b"go\r")).await.unwrap();
        sizes.closed().await;
    };
    let script = "tty; read word; stty size; echo got $word; exit 6";
    let exec = pods.exec("a", exec_request("main", script, true), io);
    let (code, out, ()) = tokio::join!(exec, collect(out), typing);
    assert_eq!(code.unwrap(), 6);
    assert!(out.contains("/dev/pts/") && out.contains("45 123") && out.contains("got go"), "{out}");

    let missing = ExecRequest { command: vec!["nope".to_owned()], ..exec_request("main", "", false) };
    let error = pods.exec("a", missing, NO_IO).await.unwrap_err().to_string();
    assert!(error.contains("nope") && error.contains("$PATH"), "{error}");

    // A dropped exec is killed.
    let command = "sleep 7654";
    let wait_until_listed = async |expected: bool| {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let (_, list) = exec_output(&pods, "a", exec_request("main", "ps", false)).await;
            if list.contains(command) == expected {
                break;
            }
            assert!(Instant::now() < deadline, "{list}");
        }
    };
    tokio::select! {
        result = pods.exec("a", exec_request("main", command, false), NO_IO) => panic!("the exec ended: {result:?}"),
        () = wait_until_listed(true) => {}
    }
    wait_until_listed(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_outlives_agent_and_can_still_write() {
    let machine = TestHost::new().await;
    let mut pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &machine.shell("main", "sleep 1000")).await.unwrap();

    for tty in [false, true] {
        let script = format!(
            "mkdir /{tty}; cd /{tty}; echo $$ >pid; echo started; until [ -e go ]; do sleep 0.05; done; \
             head -c 300000 /dev/zero && touch finished"
        );

        let (stdout, mut out) = mpsc::channel(16);
        let command = ExecRequest { outlives_agent: true, ..exec_request("main", &script, tty) };
        tokio::select! {
            code = pods.exec("a", command, AttachIo { stdout: Some(stdout), ..NO_IO }) => panic!("{code:?}"),
            started = out.recv() => assert!(started.is_some()),
        }

        drop(pods);
        pods = machine.agent().await;

        let wait = format!("cd /{tty}; touch go; while kill -0 $(cat pid); do sleep 0.05; done; ls");
        assert_eq!(
            exec_output(&pods, "a", exec_request("main", &wait, false)).await.1,
            "finished\ngo\npid\n",
            "tty: {tty}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attaches_to_standard_streams() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut spec = machine.shell("main", "echo begin; cat; echo end");
    spec.stdin = true;
    spec.stdin_once = true;
    pods.start_container("a", &spec).await.unwrap();

    let (stdin, receiver) = mpsc::channel(4);
    let (stdout, out) = mpsc::channel(16);
    stdin.send(Bytes::from_static(b"hello\n")).await.unwrap();
    drop(stdin);
    let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), ..NO_IO };

    let (attached, out) = tokio::join!(pods.attach("a", "main", io), collect(out));
    attached.unwrap();
    assert!(out.ends_with("hello\nend\n"), "{out}");
    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 0);
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "begin\nhello\nend\n");

    let mut spec = machine.shell("term", "read a; tty; stty size; exit 4");
    spec.stdin = true;
    spec.tty = true;
    pods.start_container("a", &spec).await.unwrap();

    let (stdin, receiver) = mpsc::channel(4);
    let (stdout, out) = mpsc::channel(16);
    let (sizes, resize) = mpsc::channel(4);
    let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), stderr: None, resize: Some(resize) };
    sizes.send(TerminalSize { width: 99, height: 33 }).await.unwrap();
    let typing = async {
        stdin.send(Bytes::from_static(b"x\r")).await.unwrap();
        sizes.closed().await;
    };

    let (attached, out, ()) = tokio::join!(pods.attach("a", "term", io), collect(out), typing);
    attached.unwrap();
    assert!(out.contains("33 99"), "{out}");
    assert_eq!(wait_for_exit(&pods, "a", "term").await.code, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn stdin_stays_open_for_next_attach() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut spec = machine.shell("main", "read a; read b; echo $a $b");
    spec.stdin = true;
    pods.start_container("a", &spec).await.unwrap();

    for line in ["one\n", "two\n"] {
        let (stdin, receiver) = mpsc::channel(4);
        let (stdout, out) = mpsc::channel(16);
        stdin.send(Bytes::from_static(line.as_bytes())).await.unwrap();
        drop(stdin);
        let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), ..NO_IO };
        tokio::join!(pods.attach("a", "main", io), collect(out)).0.unwrap();
    }

    assert_eq!(wait_for_exit(&pods, "a", "main").await.code, 0);
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "one two\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn follows_a_log_to_its_end() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let script = "i=0; while [ $i -lt 40000 ]; do echo line $i; i=$((i+1)); done; echo done";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let text = log(&pods, "a", "main", follow.clone()).await;
    assert_eq!(text.lines().count(), 40_001);
    assert!(text.ends_with("line 39999\ndone\n"));
    let since = LogOptions { since: Some(SystemTime::now()), ..follow };
    assert_eq!(log(&pods, "a", "main", since).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn delivers_all_input_of_disconnected_client() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut spec = machine.shell("main", "wc -c");
    spec.stdin = true;
    spec.stdin_once = true;
    pods.start_container("a", &spec).await.unwrap();

    let abandoned = |input: Vec<u8>| {
        let (stdin, receiver) = mpsc::channel(1);
        stdin.try_send(Bytes::from(input)).unwrap();
        AttachIo { stdin: Some(receiver), stdout: Some(mpsc::channel(1).0), ..NO_IO }
    };

    let script = "cat >/tmp/in; cat /tmp/in && [ $(wc -c </tmp/in) = 300000 ]";
    assert_eq!(pods.exec("a", exec_request("main", script, false), abandoned(vec![0; 300_000])).await.unwrap(), 0);

    // EOF is also delivered on a terminal.
    assert_eq!(
        pods.exec("a", exec_request("main", "cat; exit 7", true), abandoned(b"line\n".to_vec())).await.unwrap(),
        7
    );

    pods.attach("a", "main", abandoned(vec![0; 300_000])).await.unwrap();
    wait_for_exit(&pods, "a", "main").await;
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "300000\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn attached_client_gets_all_output_although_it_reads_only_after_the_pod_is_gone() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    // More than the client's pipe holds, and less than blocks the container.
    let mut spec = machine.shell("main", "read go; seq 50000");
    spec.stdin = true;
    spec.stdin_once = true;
    pods.start_container("a", &spec).await.unwrap();

    let (stdin, receiver) = mpsc::channel(1);
    let (stdout, out) = mpsc::channel(1);
    stdin.send(Bytes::from_static(b"go\n")).await.unwrap();

    let io = AttachIo { stdin: Some(receiver), stdout: Some(stdout), ..NO_IO };
    let reading = async {
        wait_for_exit(&pods, "a", "main").await;
        pods.remove_pod("a").await.unwrap();
        collect(out).await
    };
    let (attached, out) = tokio::join!(pods.attach("a", "main", io), reading);

    attached.unwrap();
    let expected: String = (1..=50_000).map(|number| format!("{number}\n")).collect();
    assert!(out == expected, "{} of {} bytes", out.len(), expected.len());
}
