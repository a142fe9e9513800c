//! In-process reads for polling, where a process for each request would cost up to 100 ms of CPU time.
//!
//! Every API read reloads the kubeconfig and uses its own connection to one fixed master.

use crate::cluster::Cluster;
use crate::lab::{ApiResult, request};
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use raftsman_apimachinery::jsonpath::Template;
use raftsman_cli::resources::{Catalog, parse_arguments};
use raftsman_client::connect::{Cluster as Connection, single_server_client};
use raftsman_client::kubeconfig::{Access, Target};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Cached API discovery results.
static CATALOG: Mutex<Option<Arc<Catalog>>> = Mutex::new(None);

/// GETs a path from the master of `context`, or from the holder of the virtual IP if `None`.
///
/// # Errors
/// No successful response arrives in time.
pub(crate) fn read(c: &Cluster, context: Option<String>, path: &str, timeout: Duration) -> Result<Value> {
    send(c, context, Method::GET, path, None, timeout)
}

/// Like [`read`], with any method and a body.
///
/// # Errors
/// No successful response arrives in time.
pub(crate) fn send(
    c: &Cluster,
    context: Option<String>,
    method: Method,
    path: &str,
    body: Option<&Value>,
    timeout: Duration,
) -> Result<Value> {
    block_on_thread(async {
        let client = single_server_client(access(c, context).await?.config)?;
        match tokio::time::timeout(timeout, request(&client, method, path, body)).await {
            Ok(ApiResult::Response(200..=299, value)) => Ok(value),
            Ok(other) => bail!("{path}: {}", other.describe()),
            Err(_) => bail!("{path}: timed out after {timeout:?}"),
        }
    })
}

/// Sends a request to any master of the kubeconfig, which lists those that joined later too. Only `timeout` applies: the
/// usual connect timeout is shorter than a leadership transfer may hold back a new connection.
///
/// # Errors
/// The kubeconfig cannot be read, or lacks the master. A master that fails to respond is an [`ApiResult`].
pub fn request_at(
    c: &Cluster,
    master: &str,
    method: Method,
    path: &str,
    body: Option<&Value>,
    timeout: Duration,
) -> Result<ApiResult> {
    block_on_thread(async {
        let mut config = access(c, Some(c.context(master))).await?.config;
        config.connect_timeout = None;
        let client = single_server_client(config)?;

        let result = tokio::time::timeout(timeout, request(&client, method, path, body)).await;
        Ok(result.unwrap_or_else(|_| ApiResult::Unknown(format!("timed out after {timeout:?}"))))
    })
}

/// Reads a field of an object, choosing the master as [`read`] does. `object` is `KIND [-n NAMESPACE] NAME` and `path`
/// is a JSONPath; input and output follow kubectl.
///
/// # Errors
/// The object does not exist, or there is no response.
pub(crate) fn field(c: &Cluster, context: Option<String>, object: &str, path: &str) -> Result<String> {
    let mut args: Vec<String> = object.split_whitespace().map(str::to_owned).collect();
    let mut namespace = "default".to_owned();
    if let Some(at) = args.iter().position(|arg| arg == "-n") {
        ensure!(at + 1 < args.len(), "{object}: -n without a namespace");
        namespace = args.drain(at..=at + 1).next_back().unwrap_or_default();
    }

    let catalog = catalog(c, &args)?;
    let selections = parse_arguments(&catalog, &args)?;
    let [selection] = &*selections else { bail!("{object}: expected exactly one kind") };
    let [name] = &*selection.names else { bail!("{object}: expected exactly one name") };

    let object = read(c, context, &selection.resource.object_path(&namespace, name), Duration::from_secs(8))?;
    Ok(Template::parse(&format!("{{{path}}}")).context("invalid JSONPath")?.render(&object))
}

/// GETs an HTTP URL on a new connection, without retries, and returns the body.
///
/// # Errors
/// No complete response with a status below 400 arrives in time.
pub(crate) fn http_get(url: &str, timeout: Duration) -> Result<String> {
    let get = async {
        let client = Client::builder(TokioExecutor::new()).retry_canceled_requests(false).build_http::<String>();
        let response = client.get(url.parse()?).await?;
        ensure!(response.status().as_u16() < 400, "status {}", response.status());
        Ok(String::from_utf8_lossy(&response.into_body().collect().await?.to_bytes()).into_owned())
    };
    block_on_thread(async {
        tokio::time::timeout(timeout, get).await.with_context(|| format!("timed out after {timeout:?}"))?
    })
}

/// Returns the cached catalog, refetching it if it cannot resolve `args`, since steps create their own CRDs.
fn catalog(c: &Cluster, args: &[String]) -> Result<Arc<Catalog>> {
    let cached = CATALOG.lock().clone();
    if let Some(cached) = cached.filter(|cached| parse_arguments(cached, args).is_ok()) {
        return Ok(cached);
    }
    let fetched =
        block_on_thread(async { Ok(Catalog::fetch(&Connection::from_access(&access(c, None).await?)?).await?) })?;
    Ok(Arc::clone(CATALOG.lock().insert(Arc::new(fetched))))
}

async fn access(c: &Cluster, context: Option<String>) -> Result<Access> {
    let kubeconfig = Some(c.dir().join("admin.kubeconfig"));
    Ok(Access::find(&Target { kubeconfig, context, ..Target::default() }).await?)
}

/// Runs a future on its own thread, because steps also call this from inside a runtime.
fn block_on_thread<T: Send>(future: impl Future<Output = Result<T>> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let run = || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future);
        scope.spawn(run).join().unwrap_or_else(|_| bail!("the read thread panicked"))
    })
}
