//! Dispatches the routes of [`raftsman_federation::membership::api`].

use crate::hub::PinnedReplicas;
use crate::{Federation, member};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::Operation;
use raftsman_federation::membership::api::{JoinRequest, LeaveRequest, RemoveRequest};
use raftsman_federation::membership::registration::cluster_of_user;
use raftsman_master_base::parse_body;
use serde_json::{Value, json};

impl Federation {
    /// A joining cluster has no identity yet; the route checks its token.
    pub fn is_open(path: &[&str]) -> bool {
        path == ["federation", "register"]
    }

    /// Returns `None` if there is no such route.
    pub fn execute<'a>(&'a self, operation: &'a Operation) -> BoxFuture<'a, Result<Option<Value>, Status>> {
        self.dispatch(operation).boxed()
    }

    async fn dispatch(&self, operation: &Operation) -> Result<Option<Value>, Status> {
        let body = &operation.body[..];
        let path = operation.segments();

        match (operation.method.as_str(), path.get(1..).unwrap_or_default()) {
            ("GET", []) => {}
            ("POST", ["init"]) => self.init(parse_body("cluster", body)?).await?,
            ("POST", ["join"]) => self.join(&parse_body::<JoinRequest>("join request", body)?.token).await?,
            ("POST", ["leave"]) => self.leave(parse_body::<LeaveRequest>("leave request", body)?.force).await?,
            ("DELETE", ["members", name]) => {
                let force = !body.is_empty() && parse_body::<RemoveRequest>("remove request", body)?.force;
                let pinned = if force { PinnedReplicas::Ignore } else { PinnedReplicas::Refuse };
                self.remove_member(name, pinned).await?;
            }
            ("POST", ["tokens"]) => {
                let response = self.create_token(parse_body("token request", body)?).await?;
                return Ok(Some(json!(response)));
            }
            ("POST", ["register"]) => {
                let secret = operation.bearer.as_deref().unwrap_or_default();
                let connection = self.register(secret, parse_body("registration", body)?).await?;
                return Ok(Some(json!(connection)));
            }
            ("POST", ["heartbeat"]) => {
                let response = self.heartbeat(calling_member(operation)?, parse_body("heartbeat", body)?).await?;
                return Ok(Some(json!(response)));
            }
            ("POST", ["unregister"]) => {
                self.remove_member(calling_member(operation)?, PinnedReplicas::Refuse).await?;
                return Ok(Some(json!({})));
            }
            _ => return Ok(None),
        }

        let view = self.objects.read().await?;
        Ok(Some(json!(member::status(&view))))
    }
}

fn calling_member(operation: &Operation) -> Result<&str, Status> {
    let cluster = operation.user.as_ref().and_then(|user| cluster_of_user(&user.name));
    cluster.ok_or_else(|| Status::new(403, "Forbidden", "this route is for member clusters only"))
}
