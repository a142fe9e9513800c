//! The dashboard's editor saves what it shows, and keeps a draft.

use crate::cluster::Cluster;
use crate::steps::browser::Browser;
use anyhow::{Result, ensure};
use serde_json::json;

/// A value that looks like the object's own metadata.
const EMBEDDED: &str = "metadata:\n  resourceVersion: v7\n  managedFields:\n  - manager: nobody\n";

pub(super) fn check(c: &Cluster, browser: &Browser) -> Result<()> {
    create_config_map(c)?;
    browser.run("location.hash = '#/configmaps/default/edited/yaml'")?;
    browser.wait_for_text(".editor pre", "colour: red")?;

    replace(browser, "data:", "dat:")?;
    browser.wait_for_text(".verdict", "unknown field \"dat\"")?;

    replace(browser, "dat:", "data:")?;
    replace(browser, "red", "green")?;
    browser.wait_for_text(".verdict", "+   colour: green")?;
    ensure!(c.field("configmap edited", ".data.colour")? == "red", "the dry run changed the object");

    keep_draft(c, browser)?;
    resolve_conflict(c, browser)?;

    browser.click(".draft button.main:enabled")?;
    browser.wait_for_text(".verdict", "Ctrl+Space")?;
    let saved: serde_json::Value = serde_json::from_str(&c.k("get configmap edited -ojsonpath={.data}")?)?;
    ensure!(saved == json!({ "colour": "green", "embedded": EMBEDDED, "size": "large" }), "Save stored {saved}");

    c.k("delete configmap edited").map(drop)
}

fn create_config_map(c: &Cluster) -> Result<()> {
    let embedded = format!("--from-literal=embedded={EMBEDDED}");
    c.kubectl(&["create", "configmap", "edited", "--from-literal=colour=red", &embedded])?.ok().map(drop)
}

/// Through another tab of the page, a reload, and a new object of the same name.
fn keep_draft(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.click(".tabs a:first-child")?;
    browser.wait_for_text(".entries", "resourceVersion: v7")?;
    browser.reload()?;
    browser.click(".tabs a[href$='/yaml']")?;
    browser.wait_for_text(".editor pre", "colour: green")?;

    c.k("delete configmap edited")?;
    browser.wait_for_text("main", "Unsaved changes")?;
    create_config_map(c)?;
    browser.wait_for_text(".review", "was deleted and created again").map(drop)
}

fn resolve_conflict(c: &Cluster, browser: &Browser) -> Result<()> {
    c.k(r#"patch configmap edited -p {"data":{"colour":"blue","size":"large"}}"#)?;
    browser.wait_for_text(".verdict [role=alert]", "data.colour")?;

    for selector in [".verdict [role=alert]", ".diff .come"] {
        let script =
            format!("return document.querySelector({selector:?}).getBoundingClientRect().bottom - innerHeight");
        let excess = browser.run(&script)?;
        ensure!(excess.as_f64().is_some_and(|excess| excess <= 0.0), "{selector} ends {excess} px below the window");
    }

    browser.click(".verdict [role=alert] button")?;
    browser.wait_for_text(".editor pre", "size: large")?;
    browser.wait_for_text(".verdict", "+   colour: green").map(drop)
}

/// Types over the first occurrence of `from`.
fn replace(browser: &Browser, from: &str, to: &str) -> Result<()> {
    let select = format!("const at = field.value.indexOf({from:?}); field.setSelectionRange(at, at + {})", from.len());
    browser.paste_over("textarea", &select, to)
}
