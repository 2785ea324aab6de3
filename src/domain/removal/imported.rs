//! The properties that an import must not accept unchecked: removal policies with a target, and owners.

use std::collections::BTreeMap;

use super::RemovalPolicy;

/// Describes the property with which a topic would use the rights of whoever imports it, if it has one. The author of the
/// property may have had fewer rights.
#[must_use]
pub fn borrowed_rights(properties: &BTreeMap<String, String>) -> Option<&'static str> {
    // Parsing a policy compiles its expressions. An invalid policy passes, because the cluster refuses it.
    let policy =
        properties.get("REMOVAL").filter(|policy| policy.to_ascii_lowercase().contains("remove"));
    if policy
        .is_some_and(|policy| RemovalPolicy::parse(policy).is_ok_and(|it| it.target().is_some()))
    {
        return Some("its REMOVAL policy would remove other topics with your rights");
    }
    properties.contains_key("OWNER").then_some("its OWNER would get access on your authority")
}
