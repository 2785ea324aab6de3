//! An imported removal policy acts with the importer's roles, so an import can leave out the policies that remove other topics.

use std::collections::BTreeMap;

use crate::problem::Problem;
use quorate_domain::removal::RemovalPolicy;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_protocol::ErrorCode;

/// What a request does with the lines whose policy removes other topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Policies {
    Trust,
    Skip,
}

impl Policies {
    /// An invalid specification passes, because the cluster refuses it with its own reason.
    pub(super) fn check(
        self,
        topic_type: TopicType,
        properties: &BTreeMap<String, String>,
    ) -> Result<(), Problem> {
        let removes_others = || {
            let specification = Specification::new(topic_type, properties).ok()?;
            Some(RemovalPolicy::parse(specification.removal()?).ok()?.target().is_some())
        };
        if self == Self::Skip && removes_others() == Some(true) {
            let text = "this topic was skipped because its policy removes other topics; if you trust the policy, send the line \
                        without skip_policies";
            return Err(Problem::new(ErrorCode::InvalidSpecification, text));
        }
        Ok(())
    }
}
