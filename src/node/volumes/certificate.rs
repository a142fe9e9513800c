//! `podCertificate` of a projected volume.

use crate::content::clean_path;
use crate::credentials::CredentialPaths;
use crate::token::credential_file;
use crate::{Content, NotIssued, NotReady, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::PodCertificateProjection;

pub(crate) fn files(
    source: &PodCertificateProjection,
    default: Option<i32>,
    context: &VolumeContext,
) -> Result<Content, VolumeError> {
    let paths = CredentialPaths::from_projection(source);
    let credential = match context.tokens.certificates.get(&paths.primary(&context.dir)) {
        Some(Ok(credential)) => credential,
        Some(Err(message)) => {
            return Err(NotReady::Certificate(NotIssued::RequestFailed { message: message.clone() }).into());
        }
        None => return Err(NotReady::Certificate(NotIssued::NotRequested).into()),
    };

    let key = &credential.key;
    let chain = &credential.chain;
    let all = [(paths.bundle, format!("{key}{chain}")), (paths.key, key.clone()), (paths.chain, chain.clone())];
    let wanted = all.into_iter().filter_map(|(path, text)| Some((path?, text)));
    wanted.map(|(path, text)| Ok((clean_path(path)?, credential_file(text, default, context)))).collect()
}
