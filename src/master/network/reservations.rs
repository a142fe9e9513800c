//! Reads the reservations of load balancer IPs, parsing each revision once.

use raftsman_api::load_balancer::{RESERVATIONS, Reservation};
use raftsman_state::{Object, Resource, View};

/// Every reserved IP with its Service and announcer. The IP is the object's name.
pub fn reservations(view: &View) -> impl Iterator<Item = (&Object, &Reservation)> {
    view.list(&Resource::from(RESERVATIONS), None).filter_map(|object| Some((&**object, reservation(object)?)))
}

/// `None` if the record is unreadable.
pub fn reservation(object: &Object) -> Option<&Reservation> {
    object.summary(|json| serde_json::from_slice::<Reservation>(json).ok()).as_ref()
}
