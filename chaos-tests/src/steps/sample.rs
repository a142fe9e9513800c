//! The two-tier sample application: it responds through every node, and its rows survive the loss of a container and of
//! a pod.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::machine::init_pid;
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The parsed response of one visit.
struct Page {
    visits: u64,
    /// The ids of the last rows, the newest first.
    ids: Vec<u64>,
    text: String,
}

impl Page {
    fn parse(text: String) -> Result<Self> {
        let after = |mark: &str| -> Option<&str> { text.split_once(mark)?.1.split('<').next() };
        let visits = after("Visits so far: <b>").and_then(|count| count.trim().parse().ok());
        let ids = text.split("<tr><td>").skip(1).filter_map(|row| row.split('<').next()?.parse().ok()).collect();
        let visits = visits.with_context(|| format!("no count of visits: {text}"))?;
        Ok(Self { visits, ids, text })
    }
}

/// Visits the sample repeatedly, checking each page against the previous one.
struct Visitor<'a> {
    c: &'a Cluster,
    last: Option<Page>,
}

impl Visitor<'_> {
    /// Waits until the sample responds through `node`, and checks that the count grew and the previous row is still
    /// there.
    fn visit(&mut self, node: &str) -> Result<()> {
        let url = format!("http://{}:30001/", self.c.address(node)?);
        let description = format!("the sample responds through {node}");
        let text = self.c.wait_for(&description, Duration::from_secs(60), || self.c.http(&url))?;

        let page = Page::parse(text)?;
        ensure!(page.ids.len() as u64 == page.visits.min(10), "the rows and the count differ: {}", page.text);
        if let Some(last) = &self.last {
            ensure!(page.visits > last.visits, "{} visits after {}: {}", page.visits, last.visits, page.text);
            let newest = last.ids.first().context("no rows")?;
            ensure!(page.ids.contains(newest), "row {newest} is gone: {}", page.text);
        }

        self.last = Some(page);
        Ok(())
    }

    fn visit_all_nodes(&mut self) -> Result<()> {
        self.c.nodes().into_iter().try_for_each(|node| self.visit(node))
    }
}

fn wait_ready(c: &Cluster) -> Result<()> {
    c.wait("mysql", TIMEOUT, || Ok(c.ready_pods("app=mysql")?.len() == 1))?;
    c.wait("myweb", TIMEOUT, || Ok(c.ready_pods("app=myweb")?.len() == 2)).map(drop)
}

/// `curl NODE_IP:30001` shows one more row after each visit, even after a `myweb` container is killed and a `myweb` pod
/// is deleted.
pub fn serves_and_recovers(c: &Cluster, _: &mut Measurements) -> Result<()> {
    wait_ready(c)?;
    let mut visitor = Visitor { c, last: None };
    visitor.visit_all_nodes()?;
    let page = visitor.last.as_ref().map(|page| page.text.clone()).unwrap_or_default();
    let service = c.field("service mysql", ".spec.clusterIP")?;
    ensure!(page.contains(&format!("MYSQL_SERVICE_HOST: <b>{service}</b>")), "not {service}: {page}");
    ensure!(page.contains("Database by DNS: <b>mysql</b>"), "no name of the database: {page}");
    let pods = c.ready_pods("app=myweb")?;
    for pod in &pods {
        let cmdline = c.kubectl(&["exec", pod, "--", "cat", "/proc/1/cmdline"])?.ok()?;
        ensure!(cmdline.split('\0').any(|arg| arg == "-Xmx128m"), "the JVM of {pod}: {cmdline:?}");
    }

    let killed = pods.first().context("no pod")?;
    let restarts = c.field(killed, ".status.containerStatuses[0].restartCount")?.parse::<u32>()?;
    kill_container(c, killed)?;
    c.wait("the container is restarted", TIMEOUT, || {
        let now = c.field(killed, ".status.containerStatuses[0].restartCount")?.parse::<u32>()?;
        Ok(now == restarts + 1)
    })?;
    let last = ".status.containerStatuses[0].lastState.terminated.exitCode";
    ensure!(c.field(killed, last)? == "137", "kill -9 is exit code 137, not {}", c.field(killed, last)?);
    wait_ready(c)?;
    ensure!(c.ready_pods("app=myweb")?.contains(killed), "the pod was replaced, not its container");
    visitor.visit_all_nodes()?;

    let victim = c.ready_pods("app=myweb")?.pop().context("no pod")?;
    c.k(&format!("delete {victim} --grace-period=0 --force"))?;
    c.wait("another pod", TIMEOUT, || Ok(!c.k("get pods -l app=myweb -oname")?.contains(&victim)))?;
    visitor.visit("n1")?;
    wait_ready(c)?;
    visitor.visit_all_nodes()
}

/// Sends SIGKILL to a container's init process, from the machine.
fn kill_container(c: &Cluster, pod: &str) -> Result<()> {
    let pid = init_pid(&c.field(pod, ".metadata.uid")?)?;
    ensure!(Command::new("kill").args(["-9", &pid.to_string()]).status()?.success(), "kill -9 {pid} failed");
    Ok(())
}
