//! Truncates Endpoints objects to their capacity. EndpointSlices hold all addresses.

use k8s_openapi::api::core::v1::EndpointSubset;

pub(super) const MAX_ADDRESSES: usize = 1000;
/// Set to [`TRUNCATED`] on a truncated object.
pub(super) const OVER_CAPACITY_ANNOTATION: &str = "endpoints.kubernetes.io/over-capacity";
pub(super) const TRUNCATED: &str = "truncated";

/// Truncates the subsets proportionally, preferring ready addresses. Returns true if any were dropped.
pub(super) fn truncate(subsets: &mut Vec<EndpointSubset>) -> bool {
    let ready: usize = subsets.iter().map(|subset| subset.addresses.iter().flatten().count()).sum();
    let not_ready: usize = subsets.iter().map(|subset| subset.not_ready_addresses.iter().flatten().count()).sum();
    if ready + not_ready <= MAX_ADDRESSES {
        return false;
    }

    let only_ready = ready > MAX_ADDRESSES;
    let (total, capacity) = if only_ready { (ready, MAX_ADDRESSES) } else { (not_ready, MAX_ADDRESSES - ready) };
    let mut remaining = capacity;
    for subset in subsets.iter_mut() {
        let addresses = if only_ready {
            subset.not_ready_addresses = None;
            &mut subset.addresses
        } else {
            &mut subset.not_ready_addresses
        };

        let count = addresses.iter().flatten().count();
        let share = (count * capacity).div_ceil(total).min(remaining);
        remaining -= share;
        addresses.iter_mut().for_each(|addresses| addresses.truncate(share));
        *addresses = addresses.take().filter(|addresses| !addresses.is_empty());
    }

    subsets.retain(|subset| subset.addresses.is_some() || subset.not_ready_addresses.is_some());
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::EndpointAddress;

    fn subset(ready: usize, not_ready: usize) -> EndpointSubset {
        let some = |count: usize| (count > 0).then(|| vec![EndpointAddress::default(); count]);
        EndpointSubset { addresses: some(ready), not_ready_addresses: some(not_ready), ports: None }
    }

    fn truncated_counts(mut subsets: Vec<EndpointSubset>) -> (bool, Vec<(usize, usize)>) {
        let truncated = truncate(&mut subsets);
        let count = |addresses: &Option<Vec<EndpointAddress>>| addresses.iter().flatten().count();
        let counts = |subset: &EndpointSubset| (count(&subset.addresses), count(&subset.not_ready_addresses));
        (truncated, subsets.iter().map(counts).collect())
    }

    #[test]
    fn truncation_is_proportional_and_prefers_ready_addresses() {
        assert_eq!(truncated_counts(vec![subset(900, 100)]), (false, vec![(900, 100)]));
        assert_eq!(truncated_counts(vec![subset(900, 101)]), (true, vec![(900, 100)]));
        assert_eq!(truncated_counts(vec![subset(300, 900), subset(300, 300)]), (true, vec![(300, 300), (300, 100)]));
        assert_eq!(
            truncated_counts(vec![subset(1500, 9), subset(500, 0), subset(0, 7)]),
            (true, vec![(750, 0), (250, 0)])
        );
        assert_eq!(truncated_counts(vec![subset(1, 0); 2000]).1.len(), 1000);
    }
}
