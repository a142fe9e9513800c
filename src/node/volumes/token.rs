//! `serviceAccountToken` of a projected volume.

use super::content::{checked, mode};
use super::{Content, Context, File, VolumeError};
use crate::tokens::Ask;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};

/// Who may read it where only one user or group is to.
const PRIVATE: u32 = 0o600;

pub(super) fn file(
    source: &ServiceAccountTokenProjection,
    default: Option<i32>,
    context: &Context,
) -> Result<Content, VolumeError> {
    let token = match context.tokens.tokens.get(&Ask::of(source)) {
        Some(Ok(token)) => token,
        Some(Err(error)) => return Err(VolumeError(format!("failed to fetch token: {error}"))),
        None => return Err(VolumeError("failed to fetch token: it was not asked for".to_owned())),
    };
    Ok(Content::from([(checked(&source.path)?.to_owned(), guarded(token.text.clone(), default, context))]))
}

/// A file with credentials of the pod.
pub(super) fn guarded(text: String, default: Option<i32>, context: &Context) -> File {
    let user = only_user(&context.pod);
    let private = user.is_some() || context.fs_group.is_some();
    let mode = if private { PRIVATE } else { mode(None, default) };
    File { data: text.into_bytes(), mode, user }
}

/// The user that all containers of the pod run as, if the pod says so of each.
fn only_user(pod: &Pod) -> Option<u32> {
    let spec = pod.spec.as_ref()?;
    let whole = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let containers = spec.init_containers.iter().flatten().chain(crate::plan::mains(spec));
    let mut users = containers
        .map(|container| container.security_context.as_ref().and_then(|context| context.run_as_user).or(whole));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}
