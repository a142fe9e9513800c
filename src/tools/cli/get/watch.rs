//! `get --watch`: lists, then prints every change, resuming on another master if one fails.

use crate::get::command::{GetOptions, list_path};
use crate::get::table::TablePrinter;
use crate::resources::Selection;
use anyhow::bail;
use raftsman_client::connect::{ClientError, Cluster, ConnectError};
use raftsman_client::output::{Format, ObjectPrinter};
use serde_json::{Value, json};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Limit on consecutive failures without any event.
const MAX_RETRIES: u32 = 20;

/// Runs until an error occurs or standard output is closed.
pub(super) async fn run(
    cluster: &Cluster,
    options: &GetOptions,
    selection: &Selection,
    objects: Option<ObjectPrinter>,
) -> anyhow::Result<ExitCode> {
    if selection.names.len() > 1 {
        bail!("--watch supports one name or a whole collection");
    }

    let printer = TablePrinter::new(options, &selection.resource);
    let mut watch = Watch { cluster, options, selection, printer, objects };
    let mut version = watch.list(if options.watch_only { Listing::HeaderOnly } else { Listing::Objects }).await?;

    let mut failures = 0;
    loop {
        match watch.follow(&mut version).await {
            // The server ends watches periodically; resume from the last version.
            Ok(()) => failures = 0,
            Err(WatchEnd::Expired) => version = watch.list(Listing::Objects).await?,
            Err(WatchEnd::Disconnected { made_progress }) => {
                failures = if made_progress { 0 } else { failures + 1 };
                if failures > MAX_RETRIES {
                    bail!("the watch keeps disconnecting; check the masters with `raftsman status`");
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(WatchEnd::Failed(error)) => return Err(error),
            Err(WatchEnd::OutputClosed) => return Ok(ExitCode::SUCCESS),
        }
    }
}

/// What is printed of a list.
#[derive(PartialEq, Eq)]
enum Listing {
    Objects,
    HeaderOnly,
}

enum WatchEnd {
    /// The resource version is too old: list again.
    Expired,
    /// The connection broke.
    Disconnected {
        /// Whether any event had arrived.
        made_progress: bool,
    },
    Failed(anyhow::Error),
    OutputClosed,
}

struct Watch<'a> {
    cluster: &'a Cluster,
    options: &'a GetOptions,
    selection: &'a Selection,
    printer: TablePrinter,
    /// `None` for table output.
    objects: Option<ObjectPrinter>,
}

impl Watch<'_> {
    fn accept(&self) -> &'static str {
        if self.objects.is_none() { self.options.accept() } else { "application/json" }
    }

    /// Path and query of the request. A single name becomes a field selector, so that it is listed and watched like a
    /// collection.
    fn path(&self, extra_params: &[(&str, Option<String>)]) -> String {
        let Some(name) = self.selection.names.first() else {
            return list_path(self.options, self.cluster, &self.selection.resource, extra_params);
        };
        let collection = self.selection.resource.collection_path(Some(self.selection.namespace(self.cluster)));
        let mut pairs = vec![("fieldSelector", Some(format!("metadata.name={name}")))];
        pairs.extend(extra_params.iter().cloned());
        format!("{collection}{}", crate::resources::query(&pairs))
    }

    /// Lists, prints the result, and returns its resource version.
    async fn list(&mut self, listing: Listing) -> anyhow::Result<String> {
        let mut list = self.cluster.get(&self.path(&[]), self.accept()).await?;
        if self.objects.is_none() {
            list = self.options.to_table(list);
        }

        if listing == Listing::Objects {
            if self.objects.is_none() {
                self.printer.add(&list);
            } else {
                for item in list["items"].as_array().into_iter().flatten() {
                    // List items lack the apiVersion and kind that watched objects have.
                    let mut item = item.clone();
                    item["apiVersion"] = Value::String(self.selection.resource.api_version());
                    item["kind"] = Value::String(self.selection.resource.kind.clone());
                    self.print_object(&item, "ADDED")?;
                }
            }
        } else if self.objects.is_none() {
            self.printer.add(&json!({"columnDefinitions": list["columnDefinitions"], "rows": []}));
        }

        if self.flush().is_err() {
            return Ok(String::new());
        }
        Ok(list["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned())
    }

    async fn follow(&mut self, version: &mut String) -> Result<(), WatchEnd> {
        let extra_params = [
            ("watch", Some("true".to_owned())),
            ("allowWatchBookmarks", Some("true".to_owned())),
            ("resourceVersion", Some(version.clone())),
        ];
        let mut lines = match self.cluster.lines(&self.path(&extra_params), self.accept()).await {
            Ok(lines) => lines,
            Err(error) => return Err(self.classify_error(error)),
        };

        let mut made_progress = false;
        loop {
            let line = match lines.next().await {
                Ok(Some(line)) => line,
                Ok(None) => return Ok(()),
                Err(reason) => {
                    tracing::debug!(reason = reason.to_string(), "watch disconnected; resuming");
                    return Err(WatchEnd::Disconnected { made_progress });
                }
            };

            // A truncated last line of a broken response. The next watch delivers the event again.
            let Ok(event) = raftsman_client::json::parse_response(&line) else {
                return Err(WatchEnd::Disconnected { made_progress });
            };
            self.handle_event(event, version)?;
            made_progress = true;
        }
    }

    fn handle_event(&mut self, mut event: Value, version: &mut String) -> Result<(), WatchEnd> {
        let object = event["object"].take();
        let kind = event["type"].as_str().unwrap_or_default();
        if kind == "ERROR" {
            return Err(self.classify_error(ClientError::Status(Box::new(object))));
        }

        let newest =
            [&object["rows"][0]["object"]["metadata"]["resourceVersion"], &object["metadata"]["resourceVersion"]];
        if let Some(newest) = newest.into_iter().filter_map(Value::as_str).find(|newest| !newest.is_empty()) {
            newest.clone_into(version);
        }
        if kind == "BOOKMARK" {
            return Ok(());
        }

        if self.objects.is_none() {
            self.printer.add_event(&self.options.to_table(object), kind);
            self.flush().map_err(|_| WatchEnd::OutputClosed)
        } else {
            self.print_object(&object, kind).map_err(WatchEnd::Failed)
        }
    }

    fn print_object(&mut self, object: &Value, event: &str) -> anyhow::Result<()> {
        let Some(objects) = &mut self.objects else { return Ok(()) };
        let name = self.selection.resource.qualified(object["metadata"]["name"].as_str().unwrap_or_default());
        let prints_whole_objects = matches!(
            objects.format(),
            Format::Json | Format::Yaml | Format::JsonPath(_) | Format::JsonPathAsJson(_) | Format::GoTemplate(_)
        );
        if self.options.output_watch_events && prints_whole_objects {
            return objects.print(&json!({"type": event, "object": object}), &name);
        }
        objects.print(object, &name)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        let mut out = std::io::stdout().lock();
        out.write_all(self.printer.drain().as_bytes())?;
        out.flush()
    }

    fn classify_error(&self, error: ClientError) -> WatchEnd {
        match &error {
            ClientError::Status(status) if status["code"] == 410 => WatchEnd::Expired,
            // The watch resumes once the masters are back.
            ClientError::Connect(ConnectError::NoQuorum { .. }) => WatchEnd::Disconnected { made_progress: false },
            ClientError::Status(status) if status["code"].as_u64().is_some_and(|code| code >= 500 || code == 429) => {
                WatchEnd::Disconnected { made_progress: false }
            }
            _ => WatchEnd::Failed(error.into()),
        }
    }
}
