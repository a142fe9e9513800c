//! The dashboard's terminal waits for its container, and leaves no process behind.

use super::TIMEOUT;
use crate::cluster::Cluster;
use crate::steps::browser::Browser;
use crate::steps::pod;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

/// WebDriver's code of the Enter key.
const ENTER: char = '\u{e007}';

/// Starts the pod `shown`, and leaves it running.
pub(super) fn check(c: &Cluster, browser: &Browser) -> Result<()> {
    let mut manifest: Value = serde_json::from_str(&pod("shown", "echo the first line; sleep 100000"))?;
    manifest["spec"]["schedulingGates"] = json!([{ "name": "example.com/held" }]);
    c.apply(&manifest.to_string())?;

    browser.run("location.hash = '#/pods/default/shown/terminal'")?;
    browser.wait_for_text("main", "no running containers")?;
    c.k(r#"patch pod shown --type=merge -p {"spec":{"schedulingGates":null}}"#)?;
    browser.wait_for_text(".xterm-rows", "#")?;

    // The terminal receives all keys as soon as it opens.
    browser.press(&format!("sh -c 'echo $((6 * 7)) is printed; sleep 4242'{ENTER}"))?;
    browser.wait_for_text(".xterm-rows", "42 is printed")?;
    c.wait("the command runs", TIMEOUT, || Ok(terminal_processes(c)?.iter().any(|line| line.contains("4242"))))?;

    browser.click(".tabs a[href$='/logs']")?;
    browser.wait_for_text(".logs pre", "the first line")?;
    let have_ended = || {
        let left = terminal_processes(c)?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(true)
    };
    c.wait("the terminal's processes end", TIMEOUT, have_ended).map(drop)
}

/// The pod's processes, except for its own, the one that lists them, and zombies, which its command never reaps.
fn terminal_processes(c: &Cluster) -> Result<Vec<String>> {
    let listing = c.k("exec shown -- ps -o stat,args")?;
    let is_of_terminal =
        |line: &&str| !line.starts_with('Z') && !line.contains("sleep 100000") && !line.contains("stat,args");

    Ok(listing.lines().skip(1).filter(is_of_terminal).map(str::to_owned).collect())
}
