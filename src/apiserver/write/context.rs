//! The inputs of planning a write.

use crate::webhook_client::{PlanError, WebhookRequest, WebhookResponses};
use raftsman_registry::kind::RequestTime;
use raftsman_registry::registry::Kinds;
use raftsman_state::View;
use serde_json::Value;

/// All inputs of a plan: the same context yields the same plan.
pub struct WriteContext<'a> {
    /// The state that the write is planned against.
    pub view: &'a View,
    /// The kinds served in that state.
    pub kinds: &'a Kinds,
    pub request_time: &'a RequestTime,
    /// The request's UID, which is also sent to webhooks.
    pub request_uid: &'a str,
    pub(super) webhook_responses: &'a WebhookResponses,
}

impl<'a> WriteContext<'a> {
    /// Returns a webhook's response; the inner error describes a failed call.
    ///
    /// # Errors
    ///
    /// The webhook has not been called yet. Planning stops here and restarts with the response.
    pub fn webhook_response(&self, request: WebhookRequest) -> Result<&'a Result<Value, String>, PlanError> {
        self.webhook_responses.get(request)
    }

    /// Returns a random number generator seeded by the request's UID. Every planning attempt gets the same sequence, so
    /// that webhook calls are not repeated.
    pub fn random(&self) -> impl FnMut() -> u32 + use<> {
        let mut state = self
            .request_uid
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |state, byte| (state ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        move || {
            // splitmix64.
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((mixed ^ (mixed >> 31)) >> 16) as u32
        }
    }
}
