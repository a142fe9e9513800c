//! Authorization of writes that a master makes in process on behalf of a restricted user.

use super::{Api, Target};
use crate::auth::{Attributes, UserInfo};
use raftsman_apimachinery::status::Status;

impl Api {
    /// Checks a write as the HTTP handler would. The write methods themselves run only admission.
    ///
    /// # Errors
    /// 403 if the user may not use the verb on the target.
    pub fn authorize_write(&self, user: &UserInfo, verb: &str, target: &Target) -> Result<(), Status> {
        let attributes = Attributes {
            verb: verb.to_owned(),
            group: target.info().group.to_owned(),
            resource: target.info().plural.to_owned(),
            namespace: target.namespace.clone(),
            name: if verb == "create" { String::new() } else { target.name.clone() },
            path: String::new(),
        };
        self.access.authorize(&self.store.view(), user, &attributes)
    }
}
