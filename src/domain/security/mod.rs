//! Who may connect, and who may do what.
//!
//! [`SecurityStore`](store::SecurityStore) holds principals, roles and permissions. It is changed by
//! [scripts](script), each a transaction, and every change is a [revision](revisions) in the log.

pub mod audit;
pub mod authorizer;
pub mod disclosure;
pub mod entitlement;
pub mod explanation;
pub mod identity;
pub mod logins;
pub mod membership;
pub mod permission;
pub mod revisions;
pub mod rights;
pub mod script;
pub mod store;
pub mod template;
