//! `podCertificate` of a projected volume.

use super::content::checked;
use super::token::guarded;
use super::{Content, Context, VolumeError};
use crate::tokens::Paths;
use k8s_openapi::api::core::v1::PodCertificateProjection;

pub(super) fn files(
    source: &PodCertificateProjection,
    default: Option<i32>,
    context: &Context,
) -> Result<Content, VolumeError> {
    let paths = Paths::of(source);
    let credential = match context.tokens.certificates.get(&paths.first(&context.dir)) {
        Some(Ok(credential)) => credential,
        Some(Err(error)) => return Err(VolumeError(format!("no certificate: {error}"))),
        None => return Err(VolumeError("no certificate: it was not asked for".to_owned())),
    };
    let (key, chain) = (&credential.key, &credential.chain);
    let all = [(paths.bundle, format!("{key}{chain}")), (paths.key, key.clone()), (paths.chain, chain.clone())];
    let wanted = all.into_iter().filter_map(|(path, text)| Some((path?, text)));
    wanted.map(|(path, text)| Ok((checked(path)?.to_owned(), guarded(text, default, context)))).collect()
}
