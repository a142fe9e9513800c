//! `/raftsman/v1/certificates/`.

use super::Certificates;
use http::Method;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::Operation;
use raftsman_master_base::parse_body;
use serde_json::{Value, json};

impl Certificates {
    /// Whether the request authenticates by its body.
    pub(crate) fn is_open(path: &[&str]) -> bool {
        path == ["certificates", "node"]
    }

    /// Returns `None` for a path of another operation.
    pub(crate) async fn execute(&self, operation: &Operation) -> Result<Option<Value>, Status> {
        let body = &operation.body;
        Ok(Some(match (&operation.method, operation.segments().as_slice()) {
            (&Method::POST, ["certificates", "node"]) => json!(self.renew_node(&parse_body("renewal", body)?).await?),
            (&Method::POST, ["certificates", "admin"]) => {
                json!(self.renew_admin(operation.user.as_ref(), &parse_body("renewal", body)?).await?)
            }
            (&Method::POST, ["certificates", "renewals"]) => self.order(parse_body("renewal order", body)?).await?,
            (&Method::GET, ["certificates", "ca"]) => json!({ "bundle": self.directory.credentials().current().ca }),
            (&Method::GET, ["certificates", "names"]) => json!({ "names": self.own_names()? }),
            (&Method::POST, ["certificates", "names"]) => self.change_names(parse_body("names", body)?).await?,
            _ => return Ok(None),
        }))
    }
}
