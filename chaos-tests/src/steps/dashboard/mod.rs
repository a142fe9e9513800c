//! Dashboard test in a real browser.

mod actions;
mod editor;
mod terminal;

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::browser::Browser;
use crate::steps::{BUSYBOX, pod};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

const ACCOUNT_NAMESPACE_FLAG: &str = "-n kube-system";
const TIMEOUT: Duration = Duration::from_secs(60);
const INCOMPLETE_RESULT_TEXTS: [&str; 3] = ["Lines may be missing", "are incomplete", "Failed to load the histogram"];

/// Patches `fetch` so that the page sees 5,000 copies of the first pod in the namespace `default`. This tests the
/// browser at scale without creating the pods.
const FAKE_PODS_SCRIPT: &str = "
    const realFetch = window.fetch;
    window.fetch = async (path, init) => {
        const response = await realFetch(path, init);
        if (!response.ok || !String(path).startsWith('/api/v1/namespaces/default/pods?limit')) return response;
        const table = await response.json(), [first] = table.rows;
        const like = (name) => ({ cells: [name, ...first.cells.slice(1)], object: { metadata: { ...first.object.metadata, name } } });
        table.rows = Array.from({ length: 5000 }, (_, at) => like(`many-${at}`));
        return new Response(JSON.stringify(table));
    }";

/// Signs in, finds a failing pod, uses the terminal, reads and searches logs, and creates, edits and deletes objects. Then kills
/// the leader and checks that the page keeps working.
pub fn user_session(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.k(&format!("{ACCOUNT_NAMESPACE_FLAG} create serviceaccount visitor"))?;
    c.k("create clusterrolebinding visitor --clusterrole=cluster-admin --serviceaccount=kube-system:visitor")?;
    c.apply(&pod("broken", "exit 3"))?;
    let server = c.k("config view --minify -ojsonpath={.clusters[0].cluster.server}")?;
    let browser = Browser::start(c)?;

    browser.open(&format!("{server}/"))?;
    browser.type_text("#token", "invalid")?;
    browser.click("button.main")?;
    browser.wait_for_text("form", "Invalid token")?;
    browser.paste("#token", c.k(&format!("{ACCOUNT_NAMESPACE_FLAG} create token visitor"))?.trim())?;
    let start = Instant::now();
    browser.click("button.main")?;
    browser.wait_for_text(".masters .leads", &c.leader()?)?;
    browser.wait_for_text("main", "n3")?;
    measurements.add("dashboard sign-in to first page", start.elapsed());
    browser.wait_for_text(".problems", "Pod default/broken")?;
    browser.wait_for_text(".problems", "exited with code 3")?;

    ensure!(!browser.text("nav")?.contains("Federation"), "the menu offers a federation that does not exist");

    terminal::check(c, &browser)?;
    browser.click(".tabs a:first-child")?;
    browser.wait_for_text("main", BUSYBOX)?;

    check_log_search(c, &browser)?;
    check_large_list(&browser, measurements)?;
    editor::check(c, &browser)?;
    actions::check(c, &browser)?;

    browser.click("nav a[href='#/pods']")?;
    browser.wait_for_text(".table", "shown")?;
    let leader = c.leader()?;
    let start = Instant::now();
    c.kill_process(&leader)?;
    // The notices about the connection, and then about the new leader, stay visible for a while.
    browser.wait_for_text("main", " is now the leader: ")?;
    c.apply(&pod("later", "sleep 100000"))?;
    browser.wait_for_text(".table", "later")?;
    measurements.add("leader killed to dashboard showing a new pod", start.elapsed());
    browser.run("location.hash = '#/logs?source=hosts'")?;
    browser.wait_for_text(".log-search .banner", &format!("{leader}: "))?;
    c.host("start", &leader)?;
    c.wait_for_masters(&c.masters())?;

    let errors = browser.console_errors()?;
    ensure!(errors.is_empty(), "browser console errors: {errors:?}");
    drop(browser);
    c.k("delete pod shown broken later --timeout=60s")?;
    c.k("delete clusterrolebinding visitor")?;
    c.k(&format!("{ACCOUNT_NAMESPACE_FLAG} delete serviceaccount visitor")).map(drop)
}

/// Follows a pod that starts later, then searches its lines after it was deleted.
fn check_log_search(c: &Cluster, browser: &Browser) -> Result<()> {
    const MARKUP: &str = "<img src=x> needle";
    browser.click("nav a[href='#/logs']")?;
    browser.type_text(".log-search [name=pod]", "searched")?;
    browser.click(".log-search [name=follow]")?;
    browser.wait_for_text(".log-search .status", "Following logs.")?;
    let script = format!(r#"echo before; echo '{MARKUP}'; echo '{{"level":"error"}}'; sleep 100000"#);
    c.apply(&pod("searched", &script))?;
    browser.wait_for_text(".lines", "level")?;
    c.k("delete pod searched --timeout=60s")?;

    search(
        browser,
        "text=NEED.E&regex=1",
        &[(".histogram", "1 matching line"), (".lines", MARKUP), (".lines mark", "needle")],
    )?;
    let shown = browser.text(".lines")?;
    ensure!(!shown.contains("before"), "the page shows a line that does not match: {shown}");
    browser.click(".lines button")?;
    browser.wait_for_text(".lines .context", "before")?;

    search(browser, "fields=level%3Derror", &[(".lines li:only-child > .text", "level")])?;
    browser.click(".lines [data-level=error] > .text")?;
    browser.wait_for_text(".lines dd", "error")?;

    browser.run("location.hash = '#/logs?text=(&regex=1'")?;
    browser.wait_for_text(".log-search .refused", "The search failed").map(drop)
}

/// Searches the pod's lines, and waits until each selector shows its text. Searches again only if the page reports an
/// incomplete result, as it does when an overloaded host misses the search's deadline.
fn search(browser: &Browser, filters: &str, expected: &[(&str, &str)]) -> Result<()> {
    let start = Instant::now();
    // Another time range starts a new search.
    let open = |seconds: u32| {
        browser.run(&format!("location.hash = '#/logs?in=default&pod=searched&{filters}&last={seconds}'"))
    };

    let mut seconds = 3600;
    open(seconds)?;
    loop {
        let shows = |(selector, text): &(&str, &str)| browser.text(selector).is_ok_and(|shown| shown.contains(*text));
        if expected.iter().all(shows) {
            return Ok(());
        }

        let page = browser.text(".log-search")?;
        ensure!(start.elapsed() < TIMEOUT, "the search for {filters} does not show {expected:?}: {page}");
        if !page.contains("Searching") && INCOMPLETE_RESULT_TEXTS.iter().any(|text| page.contains(*text)) {
            seconds += 1;
            open(seconds)?;
        }

        std::thread::sleep(Duration::from_millis(100));
    }
}

fn check_large_list(browser: &Browser, measurements: &mut Measurements) -> Result<()> {
    browser.run(FAKE_PODS_SCRIPT)?;
    browser.run("location.hash = '#/pods?in=default'")?;
    measurements.add("5,000 pods in the dashboard's list", browser.wait_for_text(".table", "many-7")?);

    let rows = browser.run("return document.querySelectorAll('.table [data-at]').length")?;
    ensure!(
        rows.as_u64().is_some_and(|rows| rows < 100),
        "the page renders {rows} rows, far more than fit in the window"
    );

    browser.run("document.querySelector('.table').scrollTop = 1e9")?;
    browser.wait_for_text(".table", "many-4999")?;

    browser.type_text("input[type=search]", "many-432")?;
    measurements.add("a filter over 5,000 pods", browser.wait_for_text("h1", "11 of 5")?);

    browser.run("location.hash = '#/?in=default'")?;
    browser.wait_for_text(".boxes", "showing the first").map(drop)
}
