//! The OpenAPI documents. Each is built on first request, off the runtime's workers, from fragments that last as long
//! as their CRD's names and versions.

use super::Documents;
use super::group::PublishedKind;
use crate::http::etag::{Tagged, short_hash};
use raftsman_api::version::GIT_VERSION;
use raftsman_resources::openapi::{self, Format, Fragment};
use raftsman_util::panic_guard::{Panicked, try_catch_blocking};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};
use tokio::sync::{Mutex, Semaphore};

/// The v3 documents of the built-in kinds, by path.
static BUILT_IN_V3: LazyLock<Lazy<Arc<BTreeMap<String, V3Document>>>> = LazyLock::new(Lazy::default);

/// For v2, which has all kinds in one document.
static BUILT_IN_FRAGMENTS: Fragments = Fragments::new();

/// One build per CPU, which bounds threads and memory when a client asks for all groups at once.
static BUILD_SLOTS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// A value that is built once, on a blocking thread. Concurrent callers wait without a thread, and the build outlasts
/// a caller that gives up.
pub(super) struct Lazy<T>(Arc<Mutex<Option<T>>>);

impl<T> Default for Lazy<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + 'static> Lazy<T> {
    async fn get(&self, build: impl FnOnce() -> T + Send + 'static) -> Result<T, Panicked> {
        let mut value = self.0.clone().lock_owned().await;
        if let Some(value) = &*value {
            return Ok(value.clone());
        }

        let slot = BUILD_SLOTS.acquire().await;
        try_catch_blocking(move || {
            let _slot = slot;
            value.insert(build()).clone()
        })
        .await
    }
}

/// The same paths and schemas in each [`Format`] that has been requested.
pub(super) struct Fragments([OnceLock<Fragment>; 3]);

impl Fragments {
    pub(super) const fn new() -> Self {
        Self([const { OnceLock::new() }; 3])
    }

    fn get(&self, format: Format, build: impl FnOnce() -> Fragment) -> &Fragment {
        self.0[format as usize].get_or_init(build)
    }
}

impl PublishedKind {
    fn fragment(&self, format: Format) -> &Fragment {
        self.fragments.get(format, || Fragment::custom(format, &self.kind))
    }
}

/// Identifies a document by what it is made of, so that the index can list it before it is built.
fn input_hash(format: Format, kinds: &[Arc<PublishedKind>]) -> String {
    // Another release may describe the same CRDs differently.
    let hasher = Sha256::new().chain_update(format!("{} {format:?} ", raftsman_util::version::current()));
    short_hash(kinds.iter().fold(hasher, |hasher, kind| hasher.chain_update(kind.crd_digest)))
}

/// A v3 document and the hash under which the index lists it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct V3Document {
    pub hash: String,
    pub json: Tagged,
}

/// The v3 document of the custom kinds of one group version.
pub(super) struct CustomV3 {
    path: String,
    hash: String,
    kinds: Arc<[Arc<PublishedKind>]>,
    document: Lazy<V3Document>,
}

impl CustomV3 {
    /// `None` without kinds.
    pub(super) fn new(group: &str, version: &str, kinds: Arc<[Arc<PublishedKind>]>) -> Option<Self> {
        (!kinds.is_empty()).then(|| Self {
            path: format!("apis/{group}/{version}"),
            hash: input_hash(Format::V3, &kinds),
            kinds,
            document: Lazy::default(),
        })
    }

    async fn document(&self) -> Result<V3Document, Panicked> {
        let kinds = self.kinds.clone();
        let hash = self.hash.clone();

        let build = move || {
            let fragments: Vec<&Fragment> = kinds.iter().map(|kind| kind.fragment(Format::V3)).collect();
            let json = Tagged::with_hash(&hash, openapi::join(Format::V3, &fragments, GIT_VERSION));
            V3Document { hash, json }
        };
        self.document.get(build).await
    }
}

async fn built_in_v3() -> Result<Arc<BTreeMap<String, V3Document>>, Panicked> {
    let encode =
        |openapi::Document { path, hash, value }| (path, V3Document { hash, json: Tagged::new(value.to_string()) });

    BUILT_IN_V3.get(move || Arc::new(openapi::documents(GIT_VERSION).into_iter().map(encode).collect())).await
}

/// The documents that cover all groups.
#[derive(Default)]
pub(super) struct Combined {
    v3_index: Lazy<Tagged>,
    v2_json: Lazy<Tagged>,
    v2_protobuf: Lazy<Tagged>,
}

impl Documents {
    fn custom_v3(&self) -> impl Iterator<Item = &CustomV3> {
        self.groups.values().flat_map(|group| group.versions.values()).filter_map(|version| version.custom_v3.as_ref())
    }

    /// The body of `/openapi/v3`. It needs no CRD's document.
    pub(crate) async fn openapi_v3_index(self: &Arc<Self>) -> Result<Tagged, Panicked> {
        let built_in = built_in_v3().await?;
        let documents = self.clone();

        let build = move || {
            let built_in = built_in.iter().map(|(path, document)| (path.as_str(), document.hash.as_str()));
            let custom = documents.custom_v3().map(|custom| (custom.path.as_str(), custom.hash.as_str()));
            Tagged::new(openapi::index(built_in.chain(custom)).to_string())
        };
        self.openapi.v3_index.get(build).await
    }

    /// The document at a path below `/openapi/v3/`; `None` if it is not served.
    pub(crate) async fn openapi_v3(&self, path: &str) -> Result<Option<V3Document>, Panicked> {
        let group_version = path.strip_prefix("apis/").and_then(|rest| rest.split_once('/'));
        let custom = group_version.and_then(|(group, version)| self.group_version(group, version)?.custom_v3.as_ref());

        match custom {
            Some(custom) => custom.document().await.map(Some),
            None => Ok(built_in_v3().await?.get(path).cloned()),
        }
    }

    pub(crate) async fn openapi_v2_json(self: &Arc<Self>) -> Result<Tagged, Panicked> {
        let documents = self.clone();
        self.openapi.v2_json.get(move || documents.build_v2(Format::V2Json)).await
    }

    pub(crate) async fn openapi_v2_protobuf(self: &Arc<Self>) -> Result<Tagged, Panicked> {
        let documents = self.clone();
        self.openapi.v2_protobuf.get(move || documents.build_v2(Format::V2Protobuf)).await
    }

    fn build_v2(&self, format: Format) -> Tagged {
        let kinds: Vec<_> = self.custom_v3().flat_map(|custom| custom.kinds.iter().cloned()).collect();

        let mut fragments = vec![BUILT_IN_FRAGMENTS.get(format, || Fragment::built_in(format))];
        fragments.extend(kinds.iter().map(|kind| kind.fragment(format)));

        Tagged::with_hash(&input_hash(format, &kinds), openapi::join(format, &fragments, GIT_VERSION))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn build_leaves_the_worker_and_outlasts_its_caller() {
        let lazy = Lazy::default();
        let (started, has_started) = oneshot::channel();
        let (finish, may_finish) = mpsc::channel();

        let first = lazy.get(move || {
            started.send(()).unwrap();
            may_finish.recv_timeout(Duration::from_secs(30)).unwrap()
        });
        tokio::select! {
            result = first => panic!("the build did not wait: {result:?}"),
            _ = has_started => {}
        }

        finish.send("first").unwrap();
        assert_eq!(lazy.get(|| "second").await, Ok("first"));
    }
}
