//! Image tagging.

use crate::images::layout::RefRecord;
use crate::images::{ImageStore, reference};
use crate::interface::RuntimeError;

impl ImageStore {
    /// Tags an image, given by reference or ID, and returns the normalized tag. An existing tag of that name is moved.
    pub(super) fn tag_blocking(&self, image: &str, name: &str) -> Result<String, RuntimeError> {
        let normalized = reference::normalise(name)?;
        if normalized.contains('@') || reference::image_id(name).is_some() {
            return Err(RuntimeError::InvalidImageName(format!("\"{name}\" is a digest: use a name, such as web:1")));
        }

        let _lock = self.layout().lock_shared()?;
        let source = match reference::image_id(image) {
            Some(_) => self.layout().image(image)?,
            None => self.layout().reference(&reference::normalise(image)?)?,
        };
        let record = source.ok_or_else(|| RuntimeError::Invalid(format!("there is no image \"{image}\" here")))?;

        let tagged = RefRecord { reference: normalized.clone(), target: None, pulled: false, ..record };
        self.layout().put_reference(&tagged)?;

        // An untagged image was referenced by its ID.
        self.layout().remove_reference(&tagged.image)?;
        Ok(normalized)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageStoreConfig;
    use crate::interface::Images;

    #[tokio::test]
    async fn tags_image_by_name_or_id() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(ImageStoreConfig::at(dir.path().to_owned())).unwrap();
        let config = store.layout().put_blob(br#"{"rootfs": {"diff_ids": []}}"#).unwrap();
        let manifest = format!(r#"{{"config": {{"digest": "{config}"}}, "layers": []}}"#);
        let manifest = store.layout().put_blob(manifest.as_bytes()).unwrap();
        let untagged =
            RefRecord { reference: config.clone(), manifest, image: config.clone(), target: None, pulled: false };
        store.layout().put_reference(&untagged).unwrap();

        assert_eq!(store.tag(&config, "web:1").await.unwrap(), "docker.io/library/web:1");
        assert_eq!(store.tag("web:1", "registry.example.com/web").await.unwrap(), "registry.example.com/web:latest");
        let names = || async { store.list().await.unwrap().remove(0).names };
        assert_eq!(names().await, ["docker.io/library/web:1", "registry.example.com/web:latest"]);
        assert_eq!(store.resolve("web:1", &[]).await.unwrap().unwrap().id, config);
        store.remove("web:1").await.unwrap();
        assert_eq!(names().await, ["registry.example.com/web:latest"]);
        for (image, name, part) in
            [("other", "web:2", "no image \"other\""), ("registry.example.com/web", config.as_str(), "digest")]
        {
            assert!(store.tag(image, name).await.unwrap_err().to_string().contains(part), "{image} {name}");
        }
    }
}
