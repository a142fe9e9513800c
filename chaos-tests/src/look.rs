//! Reads in this process, for what is looked at again and again: each kubectl would cost a tenth of a second of a processor.
//!
//! Every look is by the kubeconfig as it is then, over a connection of its own, to one master that does not change.

use crate::cluster::Cluster;
use crate::lab::{Answer, ask};
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use parking_lot::Mutex;
use raftsman_cli::connect::{Cluster as Connection, alone};
use raftsman_cli::get::Template;
use raftsman_cli::kubeconfig::{Access, Target};
use raftsman_cli::resources::{Catalog, parse_arguments};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// What was served at the last look.
static CATALOG: Mutex<Option<Arc<Catalog>>> = Mutex::new(None);

/// What a path answers at the master of a context; without one at whoever has the virtual address.
///
/// # Errors
/// No answer with success in time.
pub(crate) fn read(c: &Cluster, context: Option<String>, path: &str, within: Duration) -> Result<Value> {
    now(async {
        let client = alone(access(c, context).await?.config)?;
        match tokio::time::timeout(within, ask(&client, Method::GET, path, None)).await {
            Ok(Answer::Said(200..=299, value)) => Ok(value),
            Ok(other) => bail!("{path}: {}", other.words()),
            Err(_) => bail!("{path}: no answer within {within:?}"),
        }
    })
}

/// A field of an object at the master of a context, or as [`read`]: `KIND [-n NAMESPACE] NAME` and a path, as kubectl takes and
/// prints them.
///
/// # Errors
/// There is no such object, or no answer.
pub(crate) fn field(c: &Cluster, context: Option<String>, object: &str, path: &str) -> Result<String> {
    let mut words: Vec<String> = object.split_whitespace().map(str::to_owned).collect();
    let mut namespace = "default".to_owned();
    if let Some(at) = words.iter().position(|word| word == "-n") {
        ensure!(at + 1 < words.len(), "{object}: -n without a namespace");
        namespace = words.drain(at..=at + 1).next_back().unwrap_or_default();
    }
    let catalog = catalog(c, &words)?;
    let named = parse_arguments(&catalog, &words)?;
    let [one] = &*named else { bail!("{object}: one kind is meant") };
    let [name] = &*one.names else { bail!("{object}: one name is meant") };
    let object = read(c, context, &one.resource.object(&namespace, name), Duration::from_secs(8))?;
    Ok(Template::parse(&format!("{{{path}}}")).context("the path")?.fill(&object))
}

/// It is asked for again where it does not know these words: steps define kinds of their own.
fn catalog(c: &Cluster, words: &[String]) -> Result<Arc<Catalog>> {
    let known = CATALOG.lock().clone();
    if let Some(known) = known.filter(|known| parse_arguments(known, words).is_ok()) {
        return Ok(known);
    }
    let fetched = now(async { Ok(Catalog::fetch(&Connection::of(&access(c, None).await?)?).await?) })?;
    Ok(Arc::clone(CATALOG.lock().insert(Arc::new(fetched))))
}

async fn access(c: &Cluster, context: Option<String>) -> Result<Access> {
    let kubeconfig = Some(c.dir().join("admin.kubeconfig"));
    Ok(Access::find(&Target { kubeconfig, context, ..Target::default() }).await?)
}

/// On a thread of its own: steps look from within runtimes, too.
fn now<T: Send>(look: impl Future<Output = Result<T>> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let looks = || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(look);
        scope.spawn(looks).join().unwrap_or_else(|_| bail!("a look ended early"))
    })
}
