//! Authorization and service account tokens, for the parts of a master that call [`Api`] in process.

use super::Api;
use crate::admission::Operation;
use crate::auth::{Attributes, Decision, PodTokenParams, UserInfo, tokens};
use crate::write::request::WriteRequest;
use crate::write::{Caller, Target, WriteOptions};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::Object;
use serde_json::Value;
use std::collections::BTreeSet;

impl Api {
    /// Checks a write as the HTTP handler would. The verbs themselves run only admission.
    ///
    /// # Errors
    ///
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

    /// Whether the user has a right. For filtering a response: nothing is recorded in the audit log.
    pub fn allows(&self, user: &UserInfo, attributes: &Attributes) -> bool {
        matches!(self.access.decide(&self.store.view(), user, attributes), Decision::Allowed(_))
    }

    /// Admits a `TokenRequest` for the service account at `target`, and returns it with the token in its status.
    ///
    /// # Errors
    ///
    /// Admission errors; 400, 404, 409 or 422 for the request's spec; 503 while this master has no signing key.
    pub async fn create_token(
        &self,
        caller: &Caller,
        target: &Target,
        body: Value,
        options: &WriteOptions,
    ) -> Result<Value, Status> {
        let body = tokens::complete_request(target, body)?;
        let admitted = self.admit(WriteRequest { caller, target, options }, Operation::Create, &body).await?;

        // Admission has just made a linearizable read, so this view is current.
        tokens::issue_admitted(self.access.token_key_file(), &self.store.view(), target, &admitted)
    }

    /// Issues a token for the pod's service account, bound to the pod.
    ///
    /// # Errors
    ///
    /// 403 if the pod is not on the node or none of its volumes requests such a token; those of [`Api::create_token`].
    pub async fn pod_token(&self, params: &PodTokenParams<'_>) -> Result<String, Status> {
        let request = tokens::ProjectedRequest::new(&*self.store, params).await?;
        let options = WriteOptions::default();
        let response = self.create_token(&request.caller, &request.target, request.body, &options).await?;

        Ok(response.text("status.token").to_owned())
    }

    /// Signs a service account token for the named Secret in the account's namespace; `None` while this master has no
    /// signing key.
    pub fn secret_token(&self, account: &Object, secret: &str) -> Option<String> {
        tokens::sign_legacy(&*self.access.tokens()?, account, secret)
    }

    /// Reads the file of service account keys again.
    pub fn reload_token_keys(&self) {
        self.access.token_key_file().reload();
    }

    /// Stops signing and verifying with these keys, also if the file still holds them.
    pub fn set_retired_token_keys(&self, ids: BTreeSet<String>) {
        self.access.token_key_file().set_retired(ids);
    }

    /// The IDs of the loaded service account keys in the file's order, including retired ones.
    pub fn token_key_ids(&self) -> Vec<String> {
        self.access.token_key_file().loaded_ids()
    }
}
