//! Keeps a host's credentials equal to the files in its PKI directory.

use crate::{CaBundle, HostCredentials, Pems, PkiError};
use raftsman_config::Pki;
use raftsman_sys::Inotify;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Mutex;

/// Lets a copy of several files finish before they are read.
const SETTLE_DELAY: Duration = Duration::from_millis(100);
/// inotify misses changes behind most symbolic links, and a directory that is replaced as a whole.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// A host's PKI directory and the credentials loaded from it.
#[derive(Clone)]
pub struct PkiDirectory {
    pki: Pki,
    credentials: HostCredentials,
    /// Held from the comparison of the files until the credentials are replaced.
    writing: Arc<Mutex<()>>,
}

impl PkiDirectory {
    /// Loads the files, also if the certificate has expired.
    ///
    /// # Errors
    /// Names the file that cannot be read.
    pub fn open(pki: &Pki) -> Result<Self, PkiError> {
        Ok(Self { pki: pki.clone(), credentials: Pems::read(pki)?.into(), writing: Arc::default() })
    }

    pub fn credentials(&self) -> &HostCredentials {
        &self.credentials
    }

    /// Stores and uses a renewal of `previous`. The key stays, so one atomic write leaves a matching pair after a crash.
    ///
    /// # Errors
    /// The certificate is not valid for the key and CA, the files no longer hold `previous`, or the write fails.
    pub async fn install(&self, previous: &Pems, certificate: String) -> Result<(), PkiError> {
        let renewed = Pems { certificate: certificate.clone(), ..previous.clone() };
        renewed.check()?;
        self.replace_file("host.crt", certificate, previous, renewed).await
    }

    /// Stores and uses other CAs than those of `previous`. Does nothing if they are the same.
    ///
    /// # Errors
    /// The files no longer hold `previous`, or the write fails.
    pub async fn install_ca(&self, previous: &Pems, bundle: &CaBundle) -> Result<(), PkiError> {
        if CaBundle::parse(&previous.ca)? == *bundle {
            return Ok(());
        }
        let changed = Pems { ca: bundle.to_string(), ..previous.clone() };
        self.replace_file("ca.crt", bundle.to_string(), previous, changed).await?;
        let generations: Vec<u32> = bundle.iter().map(|ca| ca.info.generation).collect();
        tracing::info!(?generations, "stored the cluster's CA certificates");
        Ok(())
    }

    async fn replace_file(&self, name: &str, text: String, previous: &Pems, next: Pems) -> Result<(), PkiError> {
        let _locked = self.writing.lock().await;

        let path = self.pki.dir.join(name);
        if Pems::read(&self.pki)? != *previous {
            return Err(PkiError::ChangedOnDisk { path });
        }

        let file = path.clone();
        let written = tokio::task::spawn_blocking(move || crate::write_public(&file, &text)).await;
        written.map_err(|error| PkiError::file(&path, io::Error::other(error)))??;

        self.credentials.replace(next);
        Ok(())
    }

    /// Loads replaced files. Until they form a valid set, the previous credentials stay in use.
    pub async fn follow(&self) -> Infallible {
        let dir = self.pki.dir.display();
        let inotify = self.watch().inspect_err(|error| {
            tracing::warn!(%dir, %error, "cannot watch the PKI directory; checking it once a minute");
        });

        let mut last_error = String::new();
        loop {
            if let Ok(inotify) = &inotify {
                self.watch_linked_key(inotify.get_ref());
            }

            let error = self.reload().err().map(|error| error.to_string()).unwrap_or_default();
            if !error.is_empty() && error != last_error {
                tracing::warn!(%dir, error, "ignoring changed certificate files; the previous ones stay in use");
            }
            last_error = error;

            let _ = tokio::time::timeout(RESYNC_INTERVAL, changed(inotify.as_ref().ok())).await;
            tokio::time::sleep(SETTLE_DELAY).await;
        }
    }

    fn watch(&self) -> io::Result<AsyncFd<Inotify>> {
        let inotify = Inotify::new()?;
        inotify.watch(&self.pki.dir)?;
        raftsman_sys::register(inotify, Interest::READABLE)
    }

    /// A key that has left `dataDir` is replaced through its link, which causes no event in the PKI directory.
    fn watch_linked_key(&self, inotify: &Inotify) {
        if let Ok(target) = std::fs::read_link(self.pki.dir.join("host.key"))
            && let Some(dir) = target.parent()
        {
            // After a failure, the periodic check still finds the change.
            let _ = inotify.watch(&self.pki.dir.join(dir));
        }
    }

    pub(crate) fn reload(&self) -> Result<(), PkiError> {
        let pems = Pems::read(&self.pki)?;
        if pems != *self.credentials.current() {
            pems.check()?;
            self.credentials.replace(pems);
            tracing::info!(dir = %self.pki.dir.display(), "loaded changed certificate files");
        }
        Ok(())
    }
}

/// Completes at the next event; never without a working watch.
async fn changed(inotify: Option<&AsyncFd<Inotify>>) {
    if let Some(inotify) = inotify
        && inotify.async_io(Interest::READABLE, Inotify::drain).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
