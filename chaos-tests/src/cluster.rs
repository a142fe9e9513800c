//! A handle to a local test cluster, driven through kubectl and the raftsman CLI.

use crate::api_read;
use anyhow::{Context, Result, bail};
use raftsman_cli::resources::escape;
use std::ffi::OsStr;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Timeout for any command that should exit by itself, so that a hang fails the run instead of blocking it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// kubectl verbs that make only a few requests, and therefore get `REQUEST_TIMEOUT`.
const SHORT_VERBS: &[&str] = &[
    "annotate",
    "api-resources",
    "apply",
    "autoscale",
    "cordon",
    "create",
    "expose",
    "get",
    "label",
    "patch",
    "scale",
    "set",
    "taint",
    "uncordon",
    "version",
];
const REQUEST_TIMEOUT: &str = "--request-timeout=30s";

/// A cluster created by `raftsman up --name NAME`, with masters m1 to m3 and nodes n1 to n3.
#[derive(Debug, Clone)]
pub struct Cluster {
    pub name: String,
    /// The binary under test.
    pub raftsman: PathBuf,
    /// Stock kubectl.
    pub kubectl: PathBuf,
}

/// The output and exit code of a command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    pub stdout: String,
    pub stderr: String,
    /// Exit code; -1 for a signal.
    pub code: i32,
}

impl CommandOutput {
    pub fn from_output(output: Output) -> Self {
        Self {
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code().unwrap_or(-1),
        }
    }

    /// Returns the standard output of a successful command.
    ///
    /// # Errors
    /// The command failed; the error includes both outputs.
    pub fn ok(self) -> Result<String> {
        if self.code == 0 { Ok(self.stdout) } else { bail!("exit code {}: {}{}", self.code, self.stdout, self.stderr) }
    }

    /// Checks that the command failed with `expected` in its output, and returns its standard error.
    ///
    /// # Errors
    /// The command succeeded, or printed something else.
    pub fn expect_failure(self, expected: &str) -> Result<String> {
        if self.code == 0 {
            bail!("expected the command to fail, but it printed: {}", self.stdout);
        }
        if !self.stderr.contains(expected) && !self.stdout.contains(expected) {
            bail!("expected {expected:?} in the output, got: {}{}", self.stdout, self.stderr);
        }
        Ok(self.stderr)
    }
}

impl Cluster {
    /// The cluster's state directory.
    pub fn dir(&self) -> PathBuf {
        PathBuf::from("/var/lib/raftsman").join(&self.name)
    }

    /// Builds a kubectl command for the default context.
    pub fn kubectl_command<S: AsRef<OsStr>>(&self, args: &[S]) -> Command {
        let mut command = Command::new(&self.kubectl);
        command.arg("--kubeconfig").arg(self.dir().join("admin.kubeconfig")).args(args).stdin(Stdio::null());
        command
    }

    /// Runs kubectl.
    ///
    /// # Errors
    /// kubectl cannot be started.
    pub fn kubectl<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<CommandOutput> {
        Ok(CommandOutput::from_output(self.kubectl_with_timeout(args).output().context("kubectl")?))
    }

    /// Builds a kubectl command with an overall timeout, and with a short request timeout for `SHORT_VERBS`.
    fn kubectl_with_timeout<S: AsRef<OsStr>>(&self, args: &[S]) -> Command {
        let strings: Vec<&str> = args.iter().filter_map(|arg| arg.as_ref().to_str()).collect();
        let has_timeout =
            strings.iter().take_while(|arg| **arg != "--").any(|arg| arg.starts_with("--request-timeout"));
        let mut command = self.kubectl_command::<&str>(&[]);
        if !has_timeout && strings.iter().any(|arg| SHORT_VERBS.contains(arg)) {
            command.arg(REQUEST_TIMEOUT);
        }
        command.args(args);
        with_timeout(&command)
    }

    /// Runs kubectl against one master.
    ///
    /// # Errors
    /// kubectl cannot be started.
    pub fn kubectl_at(&self, master: &str, args: &[&str]) -> Result<CommandOutput> {
        let context = self.context(master);
        let all: Vec<&str> = ["--context", &context].into_iter().chain(args.iter().copied()).collect();
        self.kubectl(&all)
    }

    /// Runs kubectl with whitespace-separated arguments and returns its standard output.
    ///
    /// # Errors
    /// kubectl fails.
    pub fn k(&self, line: &str) -> Result<String> {
        let args: Vec<&str> = line.split_whitespace().collect();
        self.kubectl(&args)?.ok().with_context(|| format!("kubectl {line}"))
    }

    /// Runs kubectl with `input` on standard input.
    ///
    /// # Errors
    /// kubectl cannot be started.
    pub fn kubectl_with(&self, args: &[&str], input: &str) -> Result<CommandOutput> {
        run_with_stdin(self.kubectl_with_timeout(args), input)
    }

    /// Runs `kubectl apply -f -`.
    ///
    /// # Errors
    /// kubectl fails.
    pub fn apply(&self, manifest: &str) -> Result<String> {
        self.kubectl_with(&["apply", "-f", "-"], manifest)?.ok().context("kubectl apply")
    }

    /// The kubeconfig context that connects to this master only.
    pub fn context(&self, master: &str) -> String {
        format!("{}-{master}", self.name)
    }

    /// Reads a field of an object by JSONPath.
    ///
    /// # Errors
    /// The object does not exist, or no master responds.
    pub fn field(&self, object: &str, path: &str) -> Result<String> {
        api_read::field(self, None, object, path).with_context(|| format!("{object} {path}"))
    }

    /// Reads a field of an object from one master.
    ///
    /// # Errors
    /// See [`Self::field`].
    pub fn field_at(&self, master: &str, object: &str, path: &str) -> Result<String> {
        api_read::field(self, Some(self.context(master)), object, path)
            .with_context(|| format!("{object} {path} at {master}"))
    }

    /// Runs the raftsman CLI with whitespace-separated arguments.
    ///
    /// # Errors
    /// The CLI cannot be started.
    pub fn raftsman(&self, line: &str) -> Result<CommandOutput> {
        Ok(CommandOutput::from_output(with_timeout(&self.raftsman_command(line)).output().context("raftsman")?))
    }

    /// Builds a raftsman CLI command.
    pub fn raftsman_command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.raftsman);
        command
            .args(line.split_whitespace())
            .env("KUBECONFIG", self.dir().join("admin.kubeconfig"))
            .stdin(Stdio::null());
        command
    }

    /// Runs the raftsman CLI with `input` on standard input.
    ///
    /// # Errors
    /// The CLI cannot be started.
    pub fn raftsman_with(&self, line: &str, input: &str) -> Result<CommandOutput> {
        run_with_stdin(with_timeout(&self.raftsman_command(line)), input)
    }

    /// Runs `raftsman host VERB HOST`.
    ///
    /// # Errors
    /// The command fails.
    pub fn host(&self, verb: &str, host: &str) -> Result<()> {
        let line = format!("host {verb} --name {} {host}", self.name);
        self.raftsman(&line)?.ok().with_context(|| format!("raftsman {line}")).map(drop)
    }

    /// Sends SIGKILL to a host's raftsman process, leaving its pods running.
    ///
    /// # Errors
    /// The process does not exist.
    pub fn kill_process(&self, host: &str) -> Result<()> {
        let pid = std::fs::read_to_string(self.dir().join(host).join("pid")).context("pid file")?;
        let killed = Command::new("kill").args(["-9", pid.trim()]).status()?;
        if !killed.success() {
            bail!("kill -9 {} ({host}) failed", pid.trim());
        }
        Ok(())
    }

    /// Cleans up after a step that failed midway, so that it does not affect the next step. Brings back hosts that were
    /// stopped, partitioned or killed, and removes the step's extra hosts, namespaces and objects in `default`.
    ///
    /// # Errors
    /// Something could not be undone.
    pub fn restore(&self) -> Result<()> {
        let exists = |host: &&str| self.dir().join(host).exists();
        for host in self.masters().into_iter().chain(self.nodes()).filter(exists) {
            if let Ok(pid) = std::fs::read_to_string(self.dir().join(host).join("pid")) {
                // The process may be dead; it is restarted below.
                Command::new("kill").args(["-CONT", pid.trim()]).stderr(Stdio::null()).status()?;
            }
            // A killed host has no link to heal. `up` gives it one, and fails if any host is still cut off.
            let _ = self.host("heal", host);
        }

        self.raftsman(&format!("up --name {} --no-sample", self.name))?.ok()?;
        for extra in ["m4", "m5"].iter().filter(|host| exists(host)) {
            self.host("remove", extra)?;
        }

        self.k(&format!("uncordon {}", self.nodes().join(" ")))?;
        for node in self.k("get nodes -ojsonpath={.items[*].metadata.name}")?.split_whitespace() {
            if self.nodes().contains(&node) {
                // Controllers re-add the taints that they own.
                self.k(&format!("patch node {node} --type=merge -p {{\"spec\":{{\"taints\":null}}}}"))?;
            } else {
                self.k(&format!("delete node {node} --timeout=60s"))?;
            }
        }

        let namespaces = self.k("get namespaces -oname")?;
        let created = namespaces.lines().filter(|name| !name.ends_with("/default") && !name.contains("/kube-"));
        for namespace in created {
            self.k(&format!("delete {namespace} --timeout=60s"))?;
        }

        // Delete owners before their dependents.
        for kinds in ["deploy,sts,job,rc,rs,svc", "pod", "cm,secret,pvc,sa", "pv"] {
            let listed = self.k(&format!("get {kinds} -oname"))?;
            let left: Vec<&str> = listed.lines().filter(|name| !is_preinstalled(name)).collect();
            if !left.is_empty() {
                self.k(&format!("delete {} --ignore-not-found --timeout=60s", left.join(" ")))?;
            }
        }

        Ok(())
    }

    /// Nodes, pods and recent events, for diagnosing a failure.
    pub fn diagnostics(&self) -> String {
        let get = |line: &str| self.k(line).unwrap_or_else(|error| format!("{error:#}\n"));
        let events = get("get events -A --sort-by=.lastTimestamp --no-headers");
        let last: Vec<&str> = events.lines().rev().take(15).collect();
        let events: String = last.into_iter().rev().map(|line| format!("{line}\n")).collect();
        format!("{}{}{events}", get("get nodes"), get("get pods -A -owide"))
    }

    /// GETs a path from one master, with a short timeout.
    fn read_at(&self, master: &str, path: &str) -> Result<serde_json::Value> {
        api_read::read(self, Some(self.context(master)), path, Duration::from_secs(3))
    }

    /// A master's view of itself and the other members.
    fn status(&self, master: &str) -> Result<serde_json::Value> {
        self.read_at(master, "/raftsman/v1/status")
    }

    /// The leader of the highest term that any master reports.
    ///
    /// # Errors
    /// No master reports a leader.
    pub fn leader(&self) -> Result<String> {
        let statuses: Vec<serde_json::Value> = std::thread::scope(|scope| {
            let handles: Vec<_> =
                self.masters().into_iter().map(|master| scope.spawn(move || self.status(master))).collect();
            handles.into_iter().filter_map(|handle| handle.join().ok()?.ok()).collect()
        });

        let name = |status: &serde_json::Value| {
            let leader = status["leader"].as_u64()?;
            let member = status["members"].as_array()?.iter().find(|member| member["id"] == leader)?;
            Some((status["term"].as_u64(), member["name"].as_str()?.to_owned()))
        };
        let newest = statuses.iter().filter_map(name).max_by_key(|(term, _)| *term);
        newest.map(|(_, name)| name).context("no master reports a leader")
    }

    pub fn masters(&self) -> [&'static str; 3] {
        ["m1", "m2", "m3"]
    }

    pub fn nodes(&self) -> [&'static str; 3] {
        ["n1", "n2", "n3"]
    }

    /// A host's address, from its configuration.
    ///
    /// # Errors
    /// The configuration cannot be read.
    pub fn address(&self, host: &str) -> Result<String> {
        let text = std::fs::read_to_string(self.dir().join(host).join("config.yaml"))?;
        let line = text.lines().find_map(|line| line.strip_prefix("address:"));
        Ok(line.context("no address in the host's configuration")?.trim().trim_matches(['"', '\'']).to_owned())
    }

    /// A node port on each node.
    ///
    /// # Errors
    /// A node's configuration cannot be read.
    pub fn node_addresses(&self, port: u16) -> Result<Vec<SocketAddr>> {
        self.nodes().into_iter().map(|node| Ok(SocketAddr::new(self.address(node)?.parse()?, port))).collect()
    }

    /// Polls until `condition` holds, and returns how long that took.
    ///
    /// # Errors
    /// On timeout; the error includes `description` and the last failure.
    pub fn wait(
        &self,
        description: &str,
        timeout: Duration,
        mut condition: impl FnMut() -> Result<bool>,
    ) -> Result<Duration> {
        let start = Instant::now();
        loop {
            // Check the deadline before polling, because the poll itself may outlast the remaining time.
            let timed_out = start.elapsed() >= timeout;
            let last = match condition() {
                Ok(true) => return Ok(start.elapsed()),
                Ok(false) => String::new(),
                Err(error) => format!("; last: {error:#}"),
            };
            if timed_out {
                bail!("{description}: timed out after {timeout:?}{last}");
            }

            // A poll usually runs kubectl, which costs 100 ms of CPU time, so poll less often as the wait goes on.
            std::thread::sleep((start.elapsed() / 20).clamp(Duration::from_millis(50), Duration::from_millis(250)));
        }
    }

    /// Like [`Self::wait`], but polls until `attempt` succeeds, and returns its value.
    ///
    /// # Errors
    /// On timeout; the error includes `description` and the last failure.
    pub fn wait_for<T>(
        &self,
        description: &str,
        timeout: Duration,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let mut value = None;
        self.wait(description, timeout, || {
            value = Some(attempt()?);
            Ok(true)
        })?;

        value.with_context(|| description.to_owned())
    }

    /// Waits until these masters are ready.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_masters(&self, masters: &[&str]) -> Result<()> {
        for master in masters {
            self.wait(&format!("{master} is ready"), Duration::from_secs(60), || {
                self.read_at(master, "/readyz").map(|_| true)
            })?;
        }
        Ok(())
    }

    /// Ready, non-terminating pods that match `selector`, as `pod/NAME`.
    ///
    /// # Errors
    /// No master responds.
    pub fn ready_pods(&self, selector: &str) -> Result<Vec<String>> {
        let path = format!("/api/v1/namespaces/default/pods?labelSelector={}", escape(selector));
        let list = api_read::read(self, None, &path, Duration::from_secs(8))?;
        let ready = |pod: &&serde_json::Value| {
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            pod["metadata"]["deletionTimestamp"].is_null()
                && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        };
        let pods = list["items"].as_array().into_iter().flatten().filter(ready);
        Ok(pods.filter_map(|pod| Some(format!("pod/{}", pod["metadata"]["name"].as_str()?))).collect())
    }

    /// GETs an HTTP URL on a new connection.
    ///
    /// # Errors
    /// There is no successful response.
    pub fn http(&self, url: &str) -> Result<String> {
        api_read::http_get(url, Duration::from_secs(5)).with_context(|| format!("GET {url}"))
    }
}

/// Whether `raftsman up` deploys the object, or Kubernetes creates it in every namespace.
fn is_preinstalled(object: &str) -> bool {
    let name = object.split_once('/').map_or(object, |(_, name)| name);
    ["mysql", "myweb", "kubernetes", "kube-root-ca.crt", "default"].contains(&name)
        || name.starts_with("mysql-")
        || name.starts_with("myweb-")
}

/// Wraps a command so that it is killed after [`COMMAND_TIMEOUT`].
fn with_timeout(command: &Command) -> Command {
    let mut wrapped = Command::new("timeout");
    wrapped
        .arg("--kill-after=5")
        .arg(COMMAND_TIMEOUT.as_secs().to_string())
        .arg(command.get_program())
        .args(command.get_args());
    wrapped.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?)))).stdin(Stdio::null());
    wrapped
}

fn run_with_stdin(mut command: Command, input: &str) -> Result<CommandOutput> {
    let mut child: Child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes())?;
    }
    Ok(CommandOutput::from_output(child.wait_with_output()?))
}
