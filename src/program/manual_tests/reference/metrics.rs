//! Finds the metrics that the source files declare, and renders them as Markdown.
//!
//! Many metrics are declared only while a running component is scraped, so no registry knows them all. Every one comes
//! from a method of `raftsman_util::metrics::Registry`, though. A call whose arguments cannot be resolved fails the test.

use super::escape;
use super::sources::SourceFile;
use regex::Regex;
use std::sync::LazyLock;

/// The page's sections, each with the folders whose metrics it lists.
const SECTIONS: [(&str, &[&str]); 4] = [
    ("Masters", &["control/", "master/", "storage/"]),
    ("Nodes", &["node/"]),
    ("All hosts", &["diagnostics/logs/"]),
    ("Gateway", &["addons/gateway/"]),
];

/// A string literal, an array or a variable.
const ARGUMENT: &str = r#"\s*("[^"]*"|\[[^\]]*\]|\w+)\s*,?"#;

static CALL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(&format!(
        r"\.(?:const_)?(counter|gauge|histogram)(s|_family)?\((?:{ARGUMENT}{ARGUMENT}(?:{ARGUMENT})?)?"
    ))
    .unwrap()
});

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Metric<'a> {
    name: &'a str,
    kind: &'a str,
    labels: Vec<&'a str>,
    help: &'a str,
}

pub fn render(files: &[SourceFile]) -> String {
    let mut sections: [Vec<Metric<'_>>; SECTIONS.len()] = Default::default();
    for file in
        files.iter().filter(|file| file.code.contains("Registry") && !file.path.starts_with("base/util/metrics/"))
    {
        let metrics = declared_metrics(&file.code).unwrap_or_else(|| {
            panic!("src/{}: give each metric's name, help and labels as literals, in a `let` or in a table", file.path)
        });

        match SECTIONS.iter().position(|(_, folders)| folders.iter().any(|folder| file.path.starts_with(folder))) {
            Some(section) => sections[section].extend(metrics),
            None => assert!(metrics.is_empty(), "src/{}: add its folder to a section of the page", file.path),
        }
    }

    let mut page = String::new();
    for ((title, _), mut metrics) in SECTIONS.into_iter().zip(sections) {
        metrics.sort();
        page += &format!("\n## {title}\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n");
        for Metric { name, kind, labels, help } in metrics {
            page += &format!("| `{name}` | {kind} | {} | {} |\n", labels.join(", "), escape(help));
        }
    }

    page
}

/// `None` if a declaration cannot be resolved, or has no help text.
fn declared_metrics(code: &str) -> Option<Vec<Metric<'_>>> {
    let mut metrics = Vec::new();
    for call in CALL.captures_iter(code) {
        let before = &code[..call.get(0)?.start()];
        let group = |index: usize| call.get(index).map(|capture| capture.as_str());

        let labels = match group(2) {
            Some(_) => literals(resolve(group(5)?, before)?.split_once('[')?.1.split_once(']')?.0),
            None => Vec::new(),
        };

        let names_and_helps = match literals(group(3)?)[..] {
            [name] => vec![name, *literals(resolve(group(4)?, before)?).last()?],
            _ => literals(loop_table(code, before)?),
        };
        if names_and_helps.is_empty() {
            return None;
        }

        for pair in names_and_helps.chunks(2) {
            let &[name, help] = pair else { return None };
            if name.contains(' ') || !help.contains(' ') {
                return None;
            }
            metrics.push(Metric { name, kind: group(1)?, labels: labels.clone(), help });
        }
    }

    Some(metrics)
}

/// The argument itself or, for a variable, the value in the last `let` that binds it.
fn resolve<'a>(argument: &'a str, before: &'a str) -> Option<&'a str> {
    if argument.starts_with(['"', '[']) {
        return Some(argument);
    }
    let binding = Regex::new(&format!(r"let [^=;]*\b{argument}\b[^=;]*=((?s).*?);\n")).unwrap();
    Some(binding.captures_iter(before).last()?.get(1)?.as_str())
}

/// The array of names and help texts that the last `for` loop iterates over, inline or as a constant.
fn loop_table<'a>(code: &'a str, before: &'a str) -> Option<&'a str> {
    let header = Regex::new(r"(?m)^ *for .*? in (\w*)").unwrap();
    let constant = header.captures_iter(before).last()?.get(1)?;
    if constant.is_empty() {
        return Some(before[constant.end()..].split_once("] {\n")?.0);
    }
    Some(code.split_once(&format!("const {}:", constant.as_str()))?.1.split_once("];\n")?.0)
}

fn literals(code: &str) -> Vec<&str> {
    code.split('"').skip(1).step_by(2).collect()
}

#[test]
fn finds_each_form_of_declaration() {
    let code = r#"
        const GAUGES: [(&str, &str); 1] = [("d", "From a constant.")];
        registry.counter("a", "All literals.");
        let (labels, help) = (["x", "y"], "From a binding.");
        registry.const_histograms("b", help, labels, series);
        for (name, help, value) in [("c", "From a loop.", 1)] {
            registry.const_gauge(name, help, value);
        }
        for (name, help) in GAUGES {
            registry.gauge_family(name, help, ["z"]);
        }
    "#;

    let metric = |name, kind, labels, help| Metric { name, kind, labels, help };
    let expected = vec![
        metric("a", "counter", vec![], "All literals."),
        metric("b", "histogram", vec!["x", "y"], "From a binding."),
        metric("c", "gauge", vec![], "From a loop."),
        metric("d", "gauge", vec!["z"], "From a constant."),
    ];
    assert_eq!(declared_metrics(code), Some(expected));
}

#[test]
fn rejects_a_declaration_without_a_literal_name_or_help() {
    for code in [r#"r.gauge("a", "")"#, r#"r.gauge("a", help)"#, r#"r.gauge(NAME, "A b.")"#, "r.gauge(&name(), help)"] {
        assert_eq!(declared_metrics(code), None, "{code}");
    }
}
