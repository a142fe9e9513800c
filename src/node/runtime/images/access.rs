//! Access control for cached images. As in the kubelet, an image pulled with a pod's pull secret is not available to
//! pods that could not have pulled it.
//!
//! Mirrors Kubernetes' pkg/kubelet/images/pullmanager/image_pull_manager.go.

use crate::images::io_error;
use crate::images::layout::{Layout, RefRecord};
use crate::images::reference::repository;
use crate::images::registry::{Credential, SecretRef, keyring_from_secrets};
use crate::interface::{PullSecret, RuntimeError};
use crate::supervisor::record;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Limit on remembered secrets per image. A pod with a further secret pulls again, which costs one registry request.
const MAX_SECRETS: usize = 100;

/// The pods that may use an image of one repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Access {
    /// All pods may use the image: it was pulled anonymously or with the host's credentials.
    #[serde(rename = "everybody")]
    all_pods: bool,
    /// The image was pulled anonymously, so it may also be served to peers.
    #[serde(rename = "anybody")]
    public: bool,
    /// Pods with one of these secrets may use the image.
    secrets: Vec<SecretRecord>,
}

/// A pull secret that the registry accepted, with the hash of its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SecretRecord {
    #[serde(flatten)]
    holder: SecretRef,
    hash: String,
}

impl SecretRecord {
    fn from_candidate(candidate: &Credential) -> Option<Self> {
        Some(Self { holder: candidate.secret.clone()?, hash: candidate.login.hash() })
    }
}

impl Access {
    /// Records a successful pull with these credentials, or an anonymous one if `None`.
    pub(crate) fn record_pull(&mut self, candidate: Option<&Credential>) {
        match candidate.and_then(SecretRecord::from_candidate) {
            None => {
                let anonymous = self.public || candidate.is_none();
                *self = Self { all_pods: true, public: anonymous, secrets: Vec::new() };
            }
            Some(_) if self.all_pods => {}
            Some(key) => {
                self.secrets.retain(|known| known.holder != key.holder);
                if self.secrets.len() < MAX_SECRETS {
                    self.secrets.push(key);
                }
            }
        }
    }

    /// Whether a pod with these credentials may use the image. Matches on either the secret's identity or its content,
    /// and remembers the match, so rotated and copied secrets both work.
    fn admits(&mut self, offered: &[Credential]) -> bool {
        if self.all_pods {
            return true;
        }

        let known = |candidate: &&Credential| {
            let key = SecretRecord::from_candidate(candidate);
            let same = |key: &SecretRecord| {
                self.secrets.iter().any(|known| known.hash == key.hash || known.holder == key.holder)
            };
            key.as_ref().is_some_and(same)
        };
        let Some(candidate) = offered.iter().find(known) else { return false };

        self.record_pull(Some(candidate));
        true
    }
}

impl Layout {
    pub(crate) fn access_file(&self, reference: &str, image: &str) -> PathBuf {
        let name = crate::hex::sha256(format!("{}@{image}", repository(reference)).as_bytes());
        self.directory("access").join(format!("{name}.json"))
    }

    /// Records that the image was pulled with these credentials.
    pub(crate) fn put_access(&self, record: &RefRecord, candidate: Option<&Credential>) -> Result<(), RuntimeError> {
        let file = self.access_file(&record.reference, &record.image);
        let before: Option<Access> = record::read(&file).ok().flatten();
        let mut access = before.clone().unwrap_or_default();
        access.record_pull(candidate);
        if before.as_ref() == Some(&access) {
            return Ok(());
        }
        record::write(&file, &access).map_err(io_error("image access"))
    }

    /// Whether the image may be served to peers that have not authenticated to a registry.
    pub(crate) fn is_public(&self, record: &RefRecord) -> bool {
        let file = self.access_file(&record.reference, &record.image);
        !record.pulled
            || record::read(&file).is_ok_and(|access: Option<Access>| access.is_none_or(|access| access.public))
    }

    /// Whether a pod with these secrets may use the referenced image.
    pub(crate) fn admits(&self, record: &RefRecord, secrets: &[PullSecret]) -> bool {
        if !record.pulled {
            return true;
        }

        let file = self.access_file(&record.reference, &record.image);
        let mut access: Access = match record::read(&file) {
            Ok(Some(access)) => access,
            // Pulled by an earlier version that did not support credentials.
            Ok(None) => return true,
            Err(_) => return false,
        };

        let before = access.clone();
        let offered = keyring_from_secrets(secrets, &mut Vec::new()).lookup(repository(&record.reference));
        let admitted = access.admits(&offered);
        if access != before {
            // If this write fails, the pod's secret is just verified again.
            let _ = record::write(&file, &access);
        }

        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &str, uid: &str, password: &str) -> PullSecret {
        let config = format!(r#"{{"auths": {{"r.example.com": {{"username": "u", "password": "{password}"}}}}}}"#);
        PullSecret { name: name.to_owned(), uid: uid.to_owned(), config: config.into_bytes() }
    }

    fn candidate(secret: &PullSecret) -> Credential {
        keyring_from_secrets(std::slice::from_ref(secret), &mut Vec::new()).lookup("r.example.com/a").remove(0)
    }

    #[test]
    fn admits_only_pods_that_could_have_pulled() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path()).unwrap();
        let record = |reference: &str, pulled| RefRecord {
            reference: reference.to_owned(),
            manifest: "sha256:m".to_owned(),
            image: "sha256:i".to_owned(),
            target: None,
            pulled,
        };

        let image = record("r.example.com/a:1", true);
        assert!(layout.admits(&image, &[]), "pulled by an earlier version");

        let first = secret("default/a", "1", "old");
        layout.put_access(&image, Some(&candidate(&first))).unwrap();
        assert!(layout.admits(&image, std::slice::from_ref(&first)));
        assert!(!layout.admits(&image, &[]));
        assert!(!layout.admits(&image, &[secret("other/a", "2", "guess")]));
        assert!(
            layout.admits(&record("r.example.com/a:2", true), std::slice::from_ref(&first)),
            "another tag of the same repository"
        );
        assert!(layout.admits(&record("r.example.com/b:1", true), &[]), "access is tracked per repository");
        assert!(layout.admits(&record("r.example.com/a:1", false), &[]), "loaded from an archive");

        // The same credentials in another namespace; then rotated there, and in the first secret.
        assert!(layout.admits(&image, &[secret("other/b", "3", "old")]));
        assert!(layout.admits(&image, &[secret("other/b", "3", "new")]));
        assert!(layout.admits(&image, &[secret("third/c", "4", "new")]));
        assert!(layout.admits(&image, &[secret("default/a", "1", "newer")]));
        assert!(!layout.admits(&image, &[secret("default/a", "recreated", "wrong")]));

        layout.put_access(&image, None).unwrap();
        assert!(layout.admits(&image, &[]), "now pulled anonymously");
        assert!(layout.is_public(&image));

        let private = record("r.example.com/c:1", true);
        layout.put_access(&private, Some(&Credential { secret: None, ..candidate(&first) })).unwrap();
        assert!(layout.admits(&private, &[]) && !layout.is_public(&private), "with the machine's credentials");
    }
}
