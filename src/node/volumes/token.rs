//! `serviceAccountToken` of a projected volume.

use crate::content::{clean_path, mode};
use crate::credentials::TokenRequest;
use crate::{Content, File, NotIssued, NotReady, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use raftsman_node_objects::pod::main_containers;

/// Used when the file is meant for a single user or group.
const PRIVATE_MODE: u32 = 0o600;

pub(crate) fn file(
    source: &ServiceAccountTokenProjection,
    default: Option<i32>,
    context: &VolumeContext,
) -> Result<Content, VolumeError> {
    let token = match context.tokens.tokens.get(&TokenRequest::from_projection(source)) {
        Some(Ok(token)) => token,
        Some(Err(message)) => return Err(NotReady::Token(NotIssued::RequestFailed { message: message.clone() }).into()),
        None => return Err(NotReady::Token(NotIssued::NotRequested).into()),
    };
    Ok(Content::from([(clean_path(&source.path)?, credential_file(token.text.clone(), default, context))]))
}

/// Builds a credential file, restricted to the pod's user or group if it has one.
pub(crate) fn credential_file(text: String, default: Option<i32>, context: &VolumeContext) -> File {
    let user = common_user(&context.pod);
    let private = user.is_some() || context.fs_group.is_some();
    let mode = if private { PRIVATE_MODE } else { mode(None, default) };
    File { data: text.into_bytes(), mode, user }
}

/// Returns the `runAsUser` that all containers share, if any.
fn common_user(pod: &Pod) -> Option<u32> {
    let spec = pod.spec.as_ref()?;
    let pod_user = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let containers = spec.init_containers.iter().flatten().chain(main_containers(spec));
    let mut users = containers
        .map(|container| container.security_context.as_ref().and_then(|context| context.run_as_user).or(pod_user));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}
