//! Drives Chromium through WebDriver.

use crate::cluster::{Cluster, CommandOutput};
use crate::lab::run;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Timeout for a page to show something. It is generous because the browser competes with all other tests for CPU.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// WebDriver's key for an element ID.
const ELEMENT_KEY: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Headless, without background requests to Google. The tests run as root, for which Chromium has no sandbox.
const CHROMIUM_ARGS: &[&str] = &[
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    // With the toolbars, this leaves the page about 1280 by 800 pixels, as on a small laptop.
    "--window-size=1280,940",
];
/// The last byte of the browser's address: between the hosts' addresses and the load balancer pool.
const ADDRESS_SUFFIX: u8 = 198;

/// A browser with one window.
///
/// It has a network namespace of its own, because Chromium aborts all HTTP/2 requests when a link or an address changes, and
/// other tests add and remove hosts meanwhile.
pub(super) struct Browser {
    cluster: Cluster,
    driver: Child,
    session: String,
}

impl Browser {
    /// Starts a browser on the cluster's network. It accepts any server certificate.
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "ip link set lo up && exec chromedriver --port=0"]);

        let mut driver = command.stdout(Stdio::piped()).spawn().context("chromedriver")?;
        let stdout = driver.stdout.take().context("chromedriver has no stdout")?;
        let mut browser = Self { cluster: cluster.clone(), driver, session: String::new() };

        let mut lines = BufReader::new(stdout).lines();
        let port = loop {
            let line = lines.next().context("chromedriver exited")??;
            if let Some((_, port)) = line.split_once("successfully on port ") {
                break port.trim_end_matches('.').to_owned();
            }
        };

        browser.connect_to(cluster).context("failed to connect the browser to the cluster's bridge")?;

        let options = json!({ "args": CHROMIUM_ARGS });
        let capabilities = json!({
            "acceptInsecureCerts": true, "goog:chromeOptions": options, "goog:loggingPrefs": { "browser": "ALL" },
        });
        let sessions_url = format!("http://127.0.0.1:{port}/session");
        let session = browser.post_to(&sessions_url, &json!({ "capabilities": { "alwaysMatch": capabilities } }))?;
        browser.session = format!("{sessions_url}/{}", session["sessionId"].as_str().context("no session")?);

        Ok(browser)
    }

    /// The link disappears with the namespace.
    fn connect_to(&self, cluster: &Cluster) -> Result<()> {
        let pid = self.driver.id().to_string();
        let link = format!("browser{pid}");
        run("ip", &["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
        run("ip", &["link", "set", &link, "master", &format!("{}-br", cluster.name), "up"])?;

        let master_address = cluster.address("m1")?;
        let (subnet, _) = master_address.rsplit_once('.').context("not an IPv4 address")?;

        // A link-local address would be a change of the network after the browser has started.
        let script = format!(
            "ip link set eth0 addrgenmode none; ip address add {subnet}.{ADDRESS_SUFFIX}/24 dev eth0; ip link set eth0 up"
        );
        CommandOutput::from_output(self.command("sh").args(["-ec", &script]).output()?).ok().map(drop)
    }

    /// Builds a command that runs in the browser's network namespace.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.driver.id().to_string(), program]);
        command
    }

    fn post(&self, command: &str, body: &Value) -> Result<Value> {
        self.post_to(&format!("{}/{command}", self.session), body)
    }

    fn post_to(&self, url: &str, body: &Value) -> Result<Value> {
        let mut curl = self.command("curl");
        curl.args(["-sS", "--max-time", "120", "-H", "Content-Type: application/json", "-d", &body.to_string(), url]);

        let response: Value = serde_json::from_str(&CommandOutput::from_output(curl.output()?).ok()?)?;
        match response["value"]["error"].as_str() {
            Some(error) => bail!("{error}: {}", response["value"]["message"].as_str().unwrap_or_default()),
            None => Ok(response["value"].clone()),
        }
    }

    pub(super) fn open(&self, url: &str) -> Result<()> {
        self.post("url", &json!({ "url": url })).map(drop)
    }

    pub(super) fn reload(&self) -> Result<()> {
        self.post("refresh", &json!({})).map(drop)
    }

    /// Runs a script and returns its result.
    pub(super) fn run(&self, script: &str) -> Result<Value> {
        self.post("execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// The visible text of the element that matches `selector`.
    pub(super) fn text(&self, selector: &str) -> Result<String> {
        let inner_text = self.run(&format!("return document.querySelector({selector:?})?.innerText ?? ''"))?;
        Ok(inner_text.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the element shows `text`, and returns how long that took.
    pub(super) fn wait_for_text(&self, selector: &str, text: &str) -> Result<Duration> {
        self.wait_until(selector, &format!("does not show {text:?}"), |actual| actual.contains(text))
    }

    /// Waits until the element no longer shows `text`.
    pub(super) fn wait_until_gone(&self, selector: &str, text: &str) -> Result<()> {
        self.wait_until(selector, &format!("still shows {text:?}"), |actual| !actual.contains(text)).map(drop)
    }

    /// Waits until the element's text satisfies `is_reached`. `failure` describes the element if it never does.
    pub(super) fn wait_until(
        &self,
        selector: &str,
        failure: &str,
        is_reached: impl Fn(&str) -> bool,
    ) -> Result<Duration> {
        self.cluster.wait(&format!("{selector} {failure}"), PAGE_TIMEOUT, || {
            let actual = self.text(selector)?;

            ensure!(is_reached(&actual), "it shows: {actual}");
            Ok(true)
        })
    }

    fn element(&self, selector: &str) -> Result<String> {
        let query = json!({ "using": "css selector", "value": selector });
        let reference =
            self.cluster.wait_for(&format!("{selector} exists"), PAGE_TIMEOUT, || self.post("element", &query))?;

        Ok(reference[ELEMENT_KEY].as_str().context("no element")?.to_owned())
    }

    /// Waits for the element and clicks it.
    pub(super) fn click(&self, selector: &str) -> Result<()> {
        let element = self.element(selector)?;
        self.post(&format!("element/{element}/click"), &json!({})).map(drop)
    }

    /// Types into a field.
    pub(super) fn type_text(&self, selector: &str, text: &str) -> Result<()> {
        let element = self.element(selector)?;
        self.post(&format!("element/{element}/value"), &json!({ "text": text })).map(drop)
    }

    /// Replaces a field's text at once. Typing a token's hundreds of keys takes many seconds on a busy machine.
    pub(super) fn paste(&self, selector: &str, text: &str) -> Result<()> {
        self.paste_over(selector, "field.select()", text)
    }

    /// Replaces the part of a field that the script `select` selects in `field`.
    pub(super) fn paste_over(&self, selector: &str, select: &str, text: &str) -> Result<()> {
        self.element(selector)?;

        let script = format!(
            "const field = document.querySelector({selector:?});
             field.focus();
             {select};
             document.execCommand('insertText', false, {text:?});"
        );
        self.run(&script).map(drop)
    }

    /// Sends key presses to the focused element.
    pub(super) fn press(&self, keys: &str) -> Result<()> {
        let keystroke = |key: char| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let strokes: Vec<Value> = keys.chars().flat_map(keystroke).collect();
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes });
        self.post("actions", &json!({ "actions": [keyboard] })).map(drop)
    }

    /// The browser's console log, excluding network errors.
    pub(super) fn console_errors(&self) -> Result<Vec<String>> {
        let log = self.post("se/log", &json!({ "type": "browser" }))?;
        let entries = log.as_array().into_iter().flatten().filter(|entry| entry["source"] != "network");
        Ok(entries.map(|entry| entry["message"].as_str().unwrap_or_default().to_owned()).collect())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if !self.session.is_empty() {
            let _ = self.command("curl").args(["-s", "--max-time", "10", "-X", "DELETE", &self.session]).output();
        }
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
