//! Checks README.md and docs/ against the code: commands parse, configuration examples are valid, links resolve,
//! every configuration field is documented, and the reference pages are current.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod fields;
mod reference;
mod shell;
mod threat_model;

use super::command_line::parse;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use raftsman_config::{AuthenticationConfig, ClusterFile, HostConfig, Registries};
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

struct Page {
    path: PathBuf,
    text: String,
}

fn pages() -> Vec<Page> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = WalkDir::new(root.join("docs")).into_iter().map(|entry| entry.unwrap().into_path());
    let all = std::iter::once(root.join("README.md"))
        .chain(docs.filter(|path| path.extension().is_some_and(|it| it == "md")));
    all.map(Page::read).collect()
}

impl Page {
    fn read(path: PathBuf) -> Self {
        Self { text: std::fs::read_to_string(&path).unwrap(), path }
    }

    /// The fenced code blocks in `language`.
    fn blocks(&self, language: &str) -> Vec<String> {
        let mut blocks = Vec::new();
        let mut lines = self.text.lines();

        while let Some(line) = lines.next() {
            if let Some(name) = line.trim_start().strip_prefix("```") {
                let block: Vec<&str> =
                    lines.by_ref().take_while(|line| !line.trim_start().starts_with("```")).collect();
                if name == language {
                    blocks.push(block.join("\n"));
                }
            }
        }

        blocks
    }

    /// `raftsman` commands in inline code spans, outside fenced blocks.
    fn spans(&self) -> Vec<String> {
        let mut outside = true;
        let text = self.text.lines().filter(|line| {
            let fence = line.trim_start().starts_with("```");
            outside ^= fence;
            outside && !fence
        });
        let text: Vec<&str> = text.collect();
        let text = text.join(" ");
        let spans = text.split('`').skip(1).step_by(2).filter(|span| span.starts_with("raftsman "));
        spans.map(str::to_owned).collect()
    }
}

/// Returns the parse error of a command, if any. An example (`must_be_complete`) needs all required arguments; a
/// command mentioned in a sentence may omit trailing ones, and a flag's value.
fn command_error(args: &[String], must_be_complete: bool) -> Option<String> {
    if raftsman_cli::kubectl::KubectlDelegation::from_args(args).is_some() {
        return None;
    }

    let error = parse(args.to_vec()).err()?;
    let unfinished = [
        ErrorKind::MissingRequiredArgument,
        ErrorKind::MissingSubcommand,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
        ErrorKind::TooFewValues,
    ];

    let is_help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    let lacks_value = error.get(ContextKind::InvalidValue) == Some(&ContextValue::String(String::new()));
    let is_unfinished = lacks_value || unfinished.contains(&error.kind());
    (!is_help && (must_be_complete || !is_unfinished)).then(|| error.to_string())
}

#[test]
fn documented_commands_parse() {
    let mut seen = 0;
    for page in pages() {
        let examples = page.blocks("sh").into_iter().map(|block| (block, true));
        for (text, must_be_complete) in examples.chain(page.spans().into_iter().map(|span| (span, false))) {
            for args in shell::raftsman_commands(&text) {
                seen += 1;
                assert_eq!(command_error(&args, must_be_complete), None, "{}: {}", page.path.display(), args.join(" "));
            }
        }
    }
    assert!(seen > 50, "only {seen} commands were found");

    let args = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    assert!(command_error(&args("raftsman members promte m1"), false).is_some());
    assert!(
        command_error(&args("raftsman members"), true).is_some()
            && command_error(&args("raftsman members"), false).is_none()
    );
}

#[test]
fn links_resolve() {
    // Not among the pages, because they also name commands and fields that no longer exist, or are not about the product.
    let others =
        ["CHANGELOG.md", "CONTRIBUTING.md"].map(|name| Page::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)));

    for page in pages().into_iter().chain(others) {
        for link in page.text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }

            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.path.clone() } else { page.path.parent().unwrap().join(file) };
            assert!(target.exists(), "{}: {link}", page.path.display());

            if !fragment.is_empty() {
                let text = std::fs::read_to_string(&target).unwrap();
                let anchors: Vec<String> = text.lines().filter_map(anchor).collect();
                assert!(
                    anchors.iter().any(|anchor| anchor == fragment),
                    "{}: {link}: {anchors:?}",
                    page.path.display()
                );
            }
        }
    }
}

/// The link anchor of a Markdown heading.
fn anchor(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || [' ', '-', '_'].contains(letter));
    Some(kept.collect::<String>().to_lowercase().replace(' ', "-"))
}

/// Validates a full or partial raftsman configuration. Returns `None` if the block is something else.
fn problems(block: &str) -> Option<Result<Vec<String>, serde_yaml::Error>> {
    let has = |field: &str| block.lines().any(|line| line.starts_with(field));
    if has("clusterId:") {
        Some(serde_yaml::from_str::<HostConfig>(block).map(|host| host.validate()))
    } else if has("hosts:") {
        Some(serde_yaml::from_str::<ClusterFile>(block).map(|cluster| cluster.problems()))
    } else if has("jwt:") {
        Some(serde_yaml::from_str::<AuthenticationConfig>(block).map(|authentication| authentication.validate("")))
    } else if has("mirrors:") {
        Some(serde_yaml::from_str::<Registries>(block).map(|registries| registries.validate()))
    } else {
        None
    }
}

#[test]
fn documented_configurations_are_valid() {
    let mut read = 0;
    for page in pages() {
        for (problems, block) in page.blocks("yaml").iter().filter_map(|block| Some((problems(block)?, block))) {
            read += 1;
            let problems = problems.map_err(|error| error.to_string());
            assert_eq!(problems, Ok(Vec::new()), "{}: {block}", page.path.display());
        }
    }
    assert!(read >= 4, "only {read} were found");
}

#[test]
fn every_field_is_documented() {
    let pages = pages();
    let page = pages.iter().find(|page| page.path.ends_with("configuration.md")).unwrap();

    let known = [fields::field_paths::<ClusterFile>(), fields::field_paths::<HostConfig>()].concat();
    assert!(
        known.iter().any(|field| field == "network.loadBalancer.pools")
            && known.iter().any(|field| field == "hosts.roles")
    );

    let missing: Vec<&String> = known.iter().filter(|field| !page.text.contains(&format!("`{field}`"))).collect();
    assert!(missing.is_empty(), "{} does not document {missing:?}", page.path.display());

    let fields = page.text.lines().filter_map(|line| line.strip_prefix("| `")?.split(" |").next());
    let documented = fields.flat_map(|cell| cell.split('`').step_by(2)).filter(|field| !field.is_empty());
    let unknown: Vec<&str> = documented.filter(|field| !known.iter().any(|known| known == field)).collect();
    assert!(unknown.is_empty(), "{} documents {unknown:?}, which no configuration has", page.path.display());
}
