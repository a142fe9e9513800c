//! Flags that control how objects are printed (kubectl's `PrintFlags`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/genericclioptions/print_flags.go`.

use crate::output::{Format, FormatError, ObjectPrinter};
use anyhow::{Context, bail};
use clap::Args;
use std::str::FromStr;

/// `-o` and related flags.
#[derive(Debug, Clone, Default, Args)]
pub struct PrintFlags {
    /// Output format: json, yaml, name, jsonpath=TEMPLATE, go-template=TEMPLATE or custom-columns=HEAD:PATH,...; `get`
    /// also supports wide
    #[arg(short, long, value_name = "FORMAT", global = true)]
    output: Option<Output>,
    /// Template to use when -o names only the template type; without -o, a go-template
    #[arg(long, value_name = "TEMPLATE", global = true)]
    template: Option<String>,
    /// Ignore fields and map keys that a template uses and the object lacks
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", global = true)]
    allow_missing_template_keys: bool,
    /// Keep managedFields in json and yaml output
    #[arg(long, global = true)]
    show_managed_fields: bool,
}

/// The value of `-o`.
#[derive(Debug, Clone)]
enum Output {
    Complete(Format),
    /// A format whose template, columns or file come from `--template`. As in kubectl, `-o ''` selects no format.
    NeedsTemplate(String),
}

impl FromStr for Output {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        if text.is_empty() || Format::takes_template(text) {
            Ok(Self::NeedsTemplate(text.to_owned()))
        } else {
            text.parse().map(Self::Complete)
        }
    }
}

impl PrintFlags {
    /// The format that the flags select; `None` means the command's default output.
    ///
    /// # Errors
    /// The template is missing or invalid.
    pub fn format(&self) -> anyhow::Result<Option<Format>> {
        let template = self.template.as_deref().filter(|template| !template.is_empty());
        let output =
            self.output.as_ref().filter(|output| !matches!(output, Output::NeedsTemplate(kind) if kind.is_empty()));

        let text = match (output, template) {
            (None, None) => return Ok(None),
            (Some(Output::Complete(format)), _) => return Ok(Some(format.clone())),
            (Some(Output::NeedsTemplate(kind)), None) => {
                bail!("-o {kind} requires a template: use -o {kind}=TEMPLATE or --template")
            }
            (Some(Output::NeedsTemplate(kind)), Some(template)) => format!("{kind}={template}"),
            (None, Some(template)) => format!("go-template={template}"),
        };

        text.parse::<Format>().map(Some).context("--template")
    }

    /// The object printer; `None` means that the command prints its own summary.
    ///
    /// # Errors
    /// See [`Self::format`].
    pub fn printer(&self) -> anyhow::Result<Option<ObjectPrinter>> {
        Ok(self.format()?.map(|format| self.printer_for(format)))
    }

    pub fn printer_for(&self, format: Format) -> ObjectPrinter {
        ObjectPrinter::new(format, self.show_managed_fields, !self.allow_missing_template_keys)
    }

    /// Whether to print the server's table with all its columns.
    pub fn is_wide(&self) -> bool {
        matches!(self.output, Some(Output::Complete(Format::Wide)))
    }

    /// Whether objects are edited as JSON.
    pub fn is_json(&self) -> bool {
        matches!(self.output, Some(Output::Complete(Format::Json)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use serde_json::json;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        printing: PrintFlags,
    }

    fn render(line: &[&str]) -> anyhow::Result<String> {
        let printing = Cli::try_parse_from(std::iter::once(&"x").chain(line))?.printing;
        let printer = printing.printer()?;
        printer.map_or(Ok("none".to_owned()), |mut printer| printer.render(&json!({"kind": "Pod"}), "pod/a"))
    }

    #[test]
    fn accepts_template_in_either_flag() {
        for (line, expected) in [
            (&[][..], "none"),
            (&["--template="], "none"),
            (&["-o", ""], "none"),
            (&["-o", "", "--template={{.kind}}"], "Pod"),
            (&["--template={{.kind}}"], "Pod"),
            (&["-o", "template", "--template={{.kind}}"], "Pod"),
            (&["-o", "go-template={{.kind}}{{.x}}"], "Pod<no value>"),
            (&["-o", "jsonpath", "--template={.kind}{.x}"], "Pod"),
            (&["-o", "custom-columns", "--template=K:.kind"], "K\nPod\n"),
            (&["-o", "name", "--template={{.kind}}"], "pod/a\n"),
        ] {
            assert_eq!(render(line).unwrap(), expected, "{line:?}");
        }
    }

    #[test]
    fn reports_invalid_flags_and_missing_keys() {
        for (line, part) in [
            (&["-o", "go-template"][..], "--template"),
            (&["-o", "ymal"], "yaml"),
            (&["--template={{.kind"], "unclosed"),
            (&["-o", "go-template-file", "--template=/none"], "/none"),
            (&["-o", "go-template={{.x}}", "--allow-missing-template-keys=false"], "x"),
            (&["-o", "jsonpath={.x}", "--allow-missing-template-keys=false"], "x is not found"),
        ] {
            let error = format!("{:#}", render(line).unwrap_err());
            assert!(error.contains(part), "{line:?}: {error}");
        }
    }
}
