use async_trait::async_trait;
use raftsman_runtime::interface::{
    GcPolicy, GcResult, ImageInfo, Images, PullSecret, ResolvedImage, RuntimeError, Tenant,
};
use std::path::Path;
use std::sync::Arc;

/// Has every image, except those whose name contains `absent` or, without a pull secret, `private`.
pub struct FakeImages;

fn is_absent(reference: &str, secrets: &[PullSecret]) -> bool {
    reference.contains("absent") || (reference.contains("private") && secrets.is_empty())
}

fn image(reference: &str) -> ResolvedImage {
    ResolvedImage { id: format!("sha256:{reference}"), digest: reference.to_owned(), config: Default::default() }
}

#[async_trait]
impl Images for FakeImages {
    async fn resolve(&self, reference: &str, secrets: &[PullSecret]) -> Result<Option<ResolvedImage>, RuntimeError> {
        Ok((!is_absent(reference, secrets)).then(|| image(reference)))
    }

    async fn pull(&self, reference: &str, secrets: &[PullSecret]) -> Result<ResolvedImage, RuntimeError> {
        match is_absent(reference, secrets) {
            true => Err(RuntimeError::ImagePull(format!("{reference}: not found"))),
            false => Ok(image(reference)),
        }
    }

    fn for_tenant(&self, _tenant: Tenant) -> Arc<dyn Images> {
        Arc::new(Self)
    }

    async fn load(&self, _archive: &Path) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }

    async fn load_from(&self, _archive: Box<dyn std::io::Read + Send>) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }

    async fn tag(&self, _image: &str, name: &str) -> Result<String, RuntimeError> {
        Ok(name.to_owned())
    }

    async fn mount(&self, image_id: &str, target: &Path) -> Result<(), RuntimeError> {
        std::fs::create_dir_all(target).unwrap();
        std::fs::write(target.join("id"), image_id).unwrap();
        Ok(())
    }

    async fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        Ok(vec![ImageInfo { id: "sha256:a".to_owned(), names: vec!["a:1".to_owned()], size: 7 }])
    }

    async fn collect(&self, _policy: GcPolicy) -> Result<GcResult, RuntimeError> {
        Ok(GcResult::default())
    }

    async fn prune(&self) -> Result<usize, RuntimeError> {
        Ok(0)
    }

    async fn remove(&self, _reference: &str) -> Result<bool, RuntimeError> {
        Ok(true)
    }
}
