//! Integration test of local hosts with real namespaces, links, cgroups and processes. Needs root.
//!
//! Runs without the test harness: `up` starts hosts by re-executing the current binary, so this binary stands in for
//! `raftsman`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use raftsman_cli::machine::mount_points;
use raftsman_local::command::{self, ClusterLocation, cluster_dir, heal};
use raftsman_local::host::{HostProcess, Launch};
use raftsman_local::net::{Egress, Links, Namespaces};
use raftsman_local::plan::{LocalCluster, choose_ranges};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const NAME: &str = "it-local";
/// A second cluster that plays the external network for the first.
const OUTSIDE: &str = "it-outside";
const FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";

/// The subset of the command line that this test uses.
#[derive(clap::Parser)]
enum Cli {
    Down(command::down::DownOptions),
    Host(command::host::HostOptions),
    HostLaunch(Launch),
}

impl Cli {
    async fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Down(options) => command::down::run(&options).await,
            Self::Host(options) => command::host::run(&options).await,
            Self::HostLaunch(launch) => match launch.run()? {},
        }
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments.get(1).map(String::as_str) {
        Some("host-launch") => {
            let cli = <Cli as clap::Parser>::parse();
            let error = runtime().block_on(cli.run()).unwrap_err();
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
        Some("serve") => serve(Path::new(&arguments[3])),
        // nextest's test discovery.
        Some("--list") => {
            if !arguments.iter().any(|argument| argument == "--ignored") {
                println!("hosts_live_and_die: test");
            }
            ExitCode::SUCCESS
        }
        _ => {
            assert!(nix::unistd::geteuid().is_root(), "this test needs root to create network namespaces");

            // Clean up after earlier runs.
            down();
            let result = std::panic::catch_unwind(|| runtime().block_on(hosts_live_and_die()));
            down();

            match result {
                Ok(()) => ExitCode::SUCCESS,
                Err(_) => ExitCode::FAILURE,
            }
        }
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Runtime::new().unwrap()
}

fn dir_of(name: &str) -> std::path::PathBuf {
    std::env::temp_dir().join(format!("raftsman-{name}"))
}

fn dir() -> std::path::PathBuf {
    dir_of(NAME)
}

fn raftsman(args: &[&str]) -> anyhow::Result<()> {
    raftsman_for(NAME, args)
}

fn raftsman_for(name: &str, args: &[&str]) -> anyhow::Result<()> {
    let dir = dir_of(name).display().to_string();
    let flags = ["--name", name, "--dir", &dir].map(str::to_owned);
    let argv = ["raftsman"].into_iter().chain(args.iter().copied()).map(str::to_owned).chain(flags);
    let cli = <Cli as clap::Parser>::try_parse_from(argv)?;
    // Use a new thread, because the caller may be inside a runtime.
    let code = std::thread::spawn(move || runtime().block_on(cli.run())).join().unwrap()?;

    anyhow::ensure!(code == ExitCode::SUCCESS, "{args:?} exited with {code:?}");
    Ok(())
}

fn down() {
    for name in [NAME, OUTSIDE] {
        raftsman_for(name, &["down"]).expect("down");
        let _ = std::fs::remove_dir_all(dir_of(name));
    }
}

/// A fake host process: responds with its name on the API port, and has a child that would outlive it.
fn serve(config: &Path) -> ExitCode {
    let config: raftsman_config::HostConfig = serde_yaml::from_str(&std::fs::read_to_string(config).unwrap()).unwrap();
    let mut child = std::process::Command::new("/bin/sleep").arg("1000").spawn().unwrap();
    std::fs::write(config.data_dir.join("child"), child.id().to_string()).unwrap();
    std::thread::spawn(move || child.wait());
    let listener = TcpListener::bind((config.address, config.ports.api)).unwrap();
    for stream in listener.incoming() {
        let _ = stream.unwrap().write_all(config.name.as_bytes());
    }
    ExitCode::SUCCESS
}

/// The response of the server at `address`, if it arrives within a second.
fn dial(address: SocketAddr) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_millis(500)).ok()?;
    stream.set_read_timeout(Some(Duration::from_millis(500))).ok()?;
    let mut name = String::new();
    stream.read_to_string(&mut name).ok()?;
    Some(name)
}

/// Whether the process exists and is not a zombie.
fn is_alive(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['Z', 'X']))
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(10), "not within 10 s: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// An environment variable of a process.
fn env_var(pid: i32, name: &str) -> Option<String> {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap();
    let mut variables = environment.split(|byte| *byte == 0).map(String::from_utf8_lossy);
    variables.find_map(|variable| Some(variable.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

/// Hosts reach an external network, which sees the machine's address and has no route back to theirs.
async fn check_egress(cluster: &LocalCluster, namespaces: &Namespaces, links: &Links) {
    let ranges = choose_ranges(&links.used_ranges().await.unwrap()).unwrap();
    let outside = LocalCluster::plan(OUTSIDE, &dir_of(OUTSIDE), "c-out", ranges, 1, 0).unwrap();
    cluster_dir::write(&outside).unwrap();
    heal::ensure_network(&outside, &outside.hosts, namespaces, links).await.unwrap();

    let server = SocketAddr::new(outside.hosts[0].address.into(), 7);
    let path = namespaces.path(&outside.link_name(&outside.hosts[0]));
    std::thread::spawn(move || {
        raftsman_local::net::enter(&path).unwrap();
        for stream in TcpListener::bind(server).unwrap().incoming() {
            let mut stream = stream.unwrap();
            let peer = stream.peer_addr().unwrap().ip().to_string();
            let _ = stream.write_all(peer.as_bytes());
        }
    });

    let from = namespaces.path(&cluster.link_name(&cluster.hosts[0]));
    // A new bridge forwards nothing until the kernel has seen its links come up.
    let dialled = std::thread::spawn(move || {
        raftsman_local::net::enter(&from).unwrap();
        let mut peer = None;
        eventually("a host reaches the external network", || {
            peer = dial(server);
            peer.is_some()
        });
        peer
    });
    assert_eq!(dialled.join().unwrap(), Some(outside.gateway().to_string()));

    raftsman_for(OUTSIDE, &["down"]).unwrap();
    let outward = Egress::default();
    assert!(outward.is_open(NAME) && !outward.is_open(OUTSIDE));
    assert_eq!(std::fs::read_to_string(FORWARD).unwrap().trim(), "1", "one cluster still needs it");
}

async fn hosts_live_and_die() {
    let forwarded = std::fs::read_to_string(FORWARD).unwrap();
    let links = Links::new().unwrap();
    let namespaces = Namespaces::default();
    let ranges = choose_ranges(&links.used_ranges().await.unwrap()).unwrap();
    let cluster = LocalCluster::plan(NAME, &dir(), "c-it", ranges, 1, 2).unwrap();
    cluster_dir::write(&cluster).unwrap();
    assert_eq!(cluster_dir::read(&dir()).unwrap().as_ref(), Some(&cluster));

    assert_eq!(heal::ensure_network(&cluster, &cluster.hosts, &namespaces, &links).await.unwrap(), 3);
    assert_eq!(
        heal::ensure_network(&cluster, &cluster.hosts, &namespaces, &links).await.unwrap(),
        0,
        "a second call creates nothing"
    );

    for host in &cluster.hosts {
        std::fs::write(dir().join(format!("{}.env", host.name)), format!("HOST_VARIABLE={}\n", host.name)).unwrap();
        let start = || heal::ensure_process(&cluster, host, &namespaces).unwrap();
        let started = std::thread::scope(|scope| {
            let both = [scope.spawn(start), scope.spawn(start)];
            both.map(|handle| handle.join().unwrap()).into_iter().filter(|started| *started).count()
        });
        assert_eq!(started, 1, "exactly one of two concurrent starts succeeds");
        assert!(!start(), "already running");
    }

    let m1 = cluster.host("m1").unwrap();
    let address = |name: &str| SocketAddr::new(cluster.host(name).unwrap().address.into(), 6443);
    for host in &cluster.hosts {
        eventually("a host responds", || dial(address(&host.name)).as_deref() == Some(&host.name));
    }

    // Hosts reach each other: dial n1 from m1's namespace.
    let from = namespaces.path(&cluster.link_name(m1));
    let to = address("n1");
    let dialer = std::thread::spawn(move || {
        raftsman_local::net::enter(&from).unwrap();
        eventually("m1 reaches n1", || dial(to).as_deref() == Some("n1"));
    });
    dialer.join().unwrap();

    check_egress(&cluster, &namespaces, &links).await;

    // Killing only the process leaves its child running.
    let process = HostProcess::new(&cluster, m1, &namespaces).unwrap();
    let first = process.pid().unwrap();
    // A host cannot find other binaries.
    assert_eq!(env_var(first, "PATH").as_deref(), Some("/nonexistent"));
    assert_eq!(env_var(first, "HOST_VARIABLE").as_deref(), Some("m1"));
    assert_eq!(env_var(first, raftsman_runtime::NFS_CLIENT_VARIABLE), Some(cluster.link_name(m1)));

    raftsman(&["host", "kill", "m1", "--process"]).unwrap();
    assert_eq!(process.pid(), None);
    let child: i32 = std::fs::read_to_string(cluster.host_dir(m1).join("child")).unwrap().parse().unwrap();
    assert!(is_alive(child));

    raftsman(&["host", "start", "m1"]).unwrap();
    assert_ne!(process.pid(), Some(first));
    eventually("m1 responds again", || dial(address("m1")).is_some());
    assert_eq!(
        env_var(process.pid().unwrap(), "HOST_VARIABLE").as_deref(),
        Some("m1"),
        "`host start` applies the environment file too"
    );

    // Kill the whole host.
    raftsman(&["host", "kill", "m1"]).unwrap();
    assert!(process.cgroups().pids().is_empty());
    assert!(!namespaces.exists(&cluster.link_name(m1)));
    assert!(!is_alive(child));
    raftsman(&["host", "start", "m1"]).unwrap();
    eventually("m1 responds again", || dial(address("m1")).is_some());

    raftsman(&["host", "cut", "m1"]).unwrap();
    assert_eq!(dial(address("m1")), None);
    heal::ensure_network(&cluster, &cluster.hosts, &namespaces, &links).await.unwrap();
    assert!(links.is_cut(&cluster.link_name(m1)).await.unwrap(), "a disconnected host stays disconnected until healed");
    raftsman(&["host", "heal", "m1"]).unwrap();
    eventually("m1 is reachable again", || dial(address("m1")).is_some());

    // With its namespace unpinned, the host's processes are unreachable and must be restarted.
    namespaces.remove(&cluster.link_name(m1)).unwrap();
    assert_eq!(heal::ensure_network(&cluster, &cluster.hosts, &namespaces, &links).await.unwrap(), 1);
    assert!(heal::ensure_process(&cluster, m1, &namespaces).unwrap());
    eventually("m1 responds in its new namespace", || dial(address("m1")).is_some());

    raftsman(&["host", "stop", "m1"]).unwrap();
    assert_eq!(process.pid(), None);
    let error = raftsman(&["host", "stop", "m7"]).unwrap_err().to_string();
    assert!(error.contains("\"m7\"") && error.contains("m1, n1, n2"), "{error}");

    // A mount below the directory, as a pod would have one.
    let mounted = cluster.host_dir(m1).join("kubelet/a mount");
    std::fs::create_dir_all(&mounted).unwrap();
    nix::mount::mount(Some("tmpfs"), &mounted, Some("tmpfs"), nix::mount::MsFlags::empty(), None::<&str>).unwrap();

    let pids: Vec<i32> = cluster
        .hosts
        .iter()
        .flat_map(|host| HostProcess::new(&cluster, host, &namespaces).unwrap().cgroups().pids())
        .collect();
    assert!(pids.len() >= 4, "{pids:?}");

    raftsman(&["down"]).unwrap();
    assert!(dir().join("m1.env").exists() && dir().join("m1/child").exists(), "the test's own files stay");
    assert!(["cluster.yaml", "pki", "m1/config.yaml", "m1/kubelet"].iter().all(|file| !dir().join(file).exists()));

    down();
    assert!(
        !mount_points().unwrap().iter().any(|path| path.starts_with(dir()) || path.ends_with(format!("{NAME}-m1")))
    );
    assert!(links.names(&format!("{NAME}-")).await.unwrap().is_empty());
    assert!(!Egress::default().is_open(NAME));
    assert_eq!(std::fs::read_to_string(FORWARD).unwrap(), forwarded);
    for pid in pids {
        assert!(!is_alive(pid), "process {pid} is still running");
    }
    for root in std::fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
        assert!(!root.path().join("raftsman").join(NAME).exists(), "{}", root.path().display());
    }

    let location = ClusterLocation { name: NAME.to_owned(), dir: dir() };
    assert!(cluster_dir::read_existing(&location).unwrap_err().to_string().contains("raftsman up"));
}
