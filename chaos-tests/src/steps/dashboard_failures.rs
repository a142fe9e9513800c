//! The dashboard in a real browser, while a node, its master, the quorum or its token is lost.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::browser::Browser;
use crate::steps::{catch_up, oidc, pod};
use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use rcgen::KeyPair;
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

const ACCOUNT: &str = "-n kube-system serviceaccount watcher";
const ALL_CLEAR: &str = "No problems detected";
const EXPIRED: &str = "session has expired";
const DRAFT_PAGE: &str = "location.hash = '#/namespaces/-/default/yaml'";

pub fn gives_no_false_all_clear(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k(&format!("create {ACCOUNT}"))?;
    c.k("create clusterrolebinding watcher --clusterrole=cluster-admin --serviceaccount=kube-system:watcher")?;
    c.apply(&pod("watched", "echo still readable; sleep 100000"))?;
    c.k("wait --for=condition=Ready pod/watched --timeout=60s")?;

    let browser = Browser::start(c)?;
    through_kubectl_proxy(c, &browser)?;

    browser.open(&origin(c, "m2")?)?;
    sign_in(c, &browser)?;
    browser.wait_for_text(".boxes", "n3")?;

    dead_master(c, &browser)?;
    lost_quorum(c, &browser)?;
    dead_node(c, &browser)?;
    write_draft(&browser)?;
    revoked_token(c, &browser)?;
    expired_token(c, &browser)?;

    drop(browser);
    c.k("delete pod watched --ignore-not-found --timeout=60s")?;
    c.k("delete clusterrolebinding watcher")?;
    c.k(&format!("delete {ACCOUNT}")).map(drop)
}

fn origin(c: &Cluster, master: &str) -> Result<String> {
    Ok(format!("https://{}:6443", c.address(master)?))
}

fn new_token(c: &Cluster) -> Result<String> {
    Ok(c.k("-n kube-system create token watcher")?.trim().to_owned())
}

fn sign_in(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.paste("#token", &new_token(c)?)?;
    browser.click("button.main")
}

fn expect_problem(browser: &Browser, text: &str) -> Result<()> {
    browser.wait_for_text(".problems", text)?;

    let page = browser.text("main")?;
    ensure!(!page.contains(ALL_CLEAR), "the page gives an all-clear beside {text:?}: {page}");
    Ok(())
}

/// `kubectl proxy` for m2, on the browser's own loopback interface. Killed when dropped.
struct Proxy(Child);

impl Proxy {
    const URL: &str = "http://127.0.0.1:8001/";

    fn start(c: &Cluster, browser: &Browser) -> Result<Self> {
        let kubectl = c.kubectl_command(&["--context", &c.context("m2"), "proxy"]);
        let mut command = browser.command("env");
        command.arg(kubectl.get_program()).args(kubectl.get_args()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut proxy = Self(command.spawn().context("kubectl proxy")?);

        // Its first line says that it listens.
        let stdout = proxy.0.stdout.as_mut().context("kubectl proxy has no stdout")?;
        BufReader::new(stdout).lines().next().context("kubectl proxy exited")??;
        Ok(proxy)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The proxy refuses terminals, has a port of its own, and keeps responding when its master is dead.
fn through_kubectl_proxy(c: &Cluster, browser: &Browser) -> Result<()> {
    let _proxy = Proxy::start(c, browser)?;

    browser.open(&format!("{}#/pods/default/watched/terminal", Proxy::URL))?;
    browser.wait_for_text(".shell [role=alert]", "as kubectl proxy does by default")?;

    browser.run("location.hash = '#/'")?;
    browser.wait_for_text(".masters", "ready")?;
    dead_master(c, browser)
}

/// The master that serves the page dies.
fn dead_master(c: &Cluster, browser: &Browser) -> Result<()> {
    c.kill_process("m2")?;
    expect_problem(browser, "Cluster state unknown")?;
    browser.wait_for_text(".masters", "unknown")?;

    browser.wait_for_text("main > .banner", "m2 is unreachable")?;
    let links = browser.run("return [...document.querySelectorAll('main > .banner a')].map((link) => link.origin)")?;
    let links: Vec<String> = serde_json::from_value(links)?;
    // A master that was slow to respond to m2 gets no link.
    let others = [origin(c, "m1")?, origin(c, "m3")?];
    ensure!(others.iter().any(|other| links.contains(other)), "the page links to {links:?}, not to {others:?}");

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

fn write_draft(browser: &Browser) -> Result<()> {
    browser.run(DRAFT_PAGE)?;
    browser.wait_for_text(".editor pre", "name: default")?;
    browser
        .run("document.querySelector('textarea').focus(); document.execCommand('insertText', false, '# unsaved\\n')")?;
    browser.wait_for_text(".editor pre", "# unsaved").map(drop)
}

fn sign_in_and_find_draft(c: &Cluster, browser: &Browser) -> Result<()> {
    sign_in(c, browser)?;
    browser.run(DRAFT_PAGE)?;
    browser.wait_for_text(".editor pre", "# unsaved").map(drop)
}

/// The account is deleted while the editor is open.
fn revoked_token(c: &Cluster, browser: &Browser) -> Result<()> {
    c.k(&format!("delete {ACCOUNT}"))?;
    browser.wait_for_text("form", EXPIRED)?;

    c.k(&format!("create {ACCOUNT}"))?;
    catch_up(c, "m2")?;
    sign_in_and_find_draft(c, browser)
}

/// The token expires while the overview is left open, so the page must notice by itself.
fn expired_token(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.run("location.hash = '#/'")?;
    load_with_expiring_token(c, browser)?;

    browser.wait_for_text("form", EXPIRED)?;
    sign_in_and_find_draft(c, browser)
}

/// On a busy machine, the token may expire before the page has loaded. That would prove less, so a longer one follows.
fn load_with_expiring_token(c: &Cluster, browser: &Browser) -> Result<()> {
    for seconds in [4, 12, 36] {
        browser.run(&format!("sessionStorage.setItem('raftsman-token', {:?})", expiring_token(c, seconds)?))?;
        browser.reload()?;

        let has_loaded = |page: &str| page.contains("Nodes and pods");
        browser.wait_until("body", "does not load", |page| has_loaded(page) || page.contains(EXPIRED))?;
        if has_loaded(&browser.text("body")?) {
            return Ok(());
        }
    }
    bail!("each token was rejected before the overview had loaded")
}

/// The API issues no token for less than ten minutes. So this signs one again with the cluster's key, and an earlier expiry.
fn expiring_token(c: &Cluster, seconds: i64) -> Result<String> {
    let token = new_token(c)?;
    let claims = token.split('.').nth(1).context("the token is no JWT")?;
    let mut claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims)?)?;
    claims["exp"] = (Timestamp::now().as_second() + seconds).into();

    let key = KeyPair::from_pem(&std::fs::read_to_string(c.dir().join("m2/pki/sa.key"))?)?;
    oidc::sign_token(&key, &claims)
}
