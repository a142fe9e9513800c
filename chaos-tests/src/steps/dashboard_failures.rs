//! The dashboard in a real browser, while a node, its master, the quorum or its token is lost.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::browser::Browser;
use crate::steps::pod;
use anyhow::{Result, ensure};

const ACCOUNT: &str = "-n kube-system serviceaccount watcher";
const ALL_CLEAR: &str = "No problems detected";

pub fn gives_no_false_all_clear(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k(&format!("create {ACCOUNT}"))?;
    c.k("create clusterrolebinding watcher --clusterrole=cluster-admin --serviceaccount=kube-system:watcher")?;
    c.apply(&pod("watched", "echo still readable; sleep 100000"))?;
    c.k("wait --for=condition=Ready pod/watched --timeout=60s")?;

    let browser = Browser::start(c)?;
    browser.open(&format!("https://{}:6443/", c.address("m2")?))?;
    sign_in(c, &browser)?;
    browser.wait_for_text(".boxes", "n3")?;

    dead_master(c, &browser)?;
    lost_quorum(c, &browser)?;
    dead_node(c, &browser)?;
    rejected_token(c, &browser)?;

    drop(browser);
    c.k("delete pod watched --ignore-not-found --timeout=60s")?;
    c.k("delete clusterrolebinding watcher")?;
    c.k(&format!("delete {ACCOUNT}")).map(drop)
}

fn sign_in(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.type_text("#token", c.k("-n kube-system create token watcher")?.trim())?;
    browser.click("button.main")
}

fn expect_problem(browser: &Browser, text: &str) -> Result<()> {
    browser.wait_for_text(".problems", text)?;

    let page = browser.text("main")?;
    ensure!(!page.contains(ALL_CLEAR), "the page gives an all-clear beside {text:?}: {page}");
    Ok(())
}

/// The master that serves the page dies.
fn dead_master(c: &Cluster, browser: &Browser) -> Result<()> {
    c.kill_process("m2")?;
    expect_problem(browser, "Cluster state unknown")?;
    browser.wait_for_text(".masters", "unknown")?;

    c.host("start", "m2")?;
    c.wait_for_masters(&c.masters())?;
    browser.wait_for_text(".masters", "ready")?;
    browser.wait_until_gone("main", "Cluster state unknown")
}

fn lost_quorum(c: &Cluster, browser: &Browser) -> Result<()> {
    c.kill_process("m1")?;
    expect_problem(browser, "Master m1")?;

    c.kill_process("m3")?;
    expect_problem(browser, "Cluster state unknown")?;
    let log = c.raftsman("logs watched")?.ok()?;
    ensure!(log == "still readable\n", "without a quorum, the pod's log is {log:?}");

    c.host("start", "m1")?;
    c.host("start", "m3")?;
    c.wait_for_masters(&c.masters())?;
    browser.wait_until_gone("main", "Cluster state unknown")
}

fn dead_node(c: &Cluster, browser: &Browser) -> Result<()> {
    let node = c.field("pod watched", ".spec.nodeName")?;
    let problem = format!("Node {node}: unreachable");

    c.host("kill", &node)?;
    expect_problem(browser, &problem)?;
    browser.wait_for_text(".boxes", "not ready")?;

    browser.run("location.hash = '#/volumes'")?;
    browser.wait_for_text(".volumes", "Last verified backup")?;
    browser.run("location.hash = '#/'")?;
    expect_problem(browser, &problem)?;

    c.host("start", &node)?;
    browser.wait_until_gone("main", &problem)
}

/// The page asks for a new sign-in, and keeps the user's draft.
fn rejected_token(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.run("location.hash = '#/namespaces/-/default/yaml'")?;
    browser.wait_for_text(".editor pre", "name: default")?;
    browser
        .run("document.querySelector('textarea').focus(); document.execCommand('insertText', false, '# unsaved\\n')")?;
    browser.wait_for_text(".editor pre", "# unsaved")?;

    // The overview is left open, so the page must notice by itself.
    browser.run("location.hash = '#/'")?;
    browser.wait_for_text(".boxes", "n3")?;
    c.k(&format!("delete {ACCOUNT}"))?;
    browser.wait_for_text("form", "session has expired")?;

    c.k(&format!("create {ACCOUNT}"))?;
    sign_in(c, browser)?;
    browser.run("location.hash = '#/namespaces/-/default/yaml'")?;
    browser.wait_for_text(".editor pre", "# unsaved").map(drop)
}
