//! Review kinds (TokenReview, SubjectAccessReview and so on), which are evaluated but never stored.

use crate::kind::KindInfo;

/// API groups of the review kinds.
pub const GROUPS: [&str; 2] = ["authentication.k8s.io", "authorization.k8s.io"];

const fn review(group: &'static str, kind: &'static str, plural: &'static str) -> KindInfo {
    let (singular, _) = plural.split_at(plural.len() - 1);
    KindInfo {
        group,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    }
}

pub const REVIEWS: &[KindInfo] = &[
    review(GROUPS[0], "SelfSubjectReview", "selfsubjectreviews"),
    review(GROUPS[0], "TokenReview", "tokenreviews"),
    KindInfo { namespaced: true, ..review(GROUPS[1], "LocalSubjectAccessReview", "localsubjectaccessreviews") },
    review(GROUPS[1], "SelfSubjectAccessReview", "selfsubjectaccessreviews"),
    review(GROUPS[1], "SelfSubjectRulesReview", "selfsubjectrulesreviews"),
    review(GROUPS[1], "SubjectAccessReview", "subjectaccessreviews"),
];
