//! Review kinds (TokenReview, SubjectAccessReview and so on), which are evaluated but never stored.

use crate::kind::KindInfo;

pub const AUTHENTICATION: &str = "authentication.k8s.io";
pub const AUTHORIZATION: &str = "authorization.k8s.io";
/// API groups of the review kinds.
pub const GROUPS: [&str; 2] = [AUTHENTICATION, AUTHORIZATION];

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
    review(AUTHENTICATION, "SelfSubjectReview", "selfsubjectreviews"),
    review(AUTHENTICATION, "TokenReview", "tokenreviews"),
    KindInfo { namespaced: true, ..review(AUTHORIZATION, "LocalSubjectAccessReview", "localsubjectaccessreviews") },
    review(AUTHORIZATION, "SelfSubjectAccessReview", "selfsubjectaccessreviews"),
    review(AUTHORIZATION, "SelfSubjectRulesReview", "selfsubjectrulesreviews"),
    review(AUTHORIZATION, "SubjectAccessReview", "subjectaccessreviews"),
];
