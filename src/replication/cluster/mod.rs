//! The members of a cluster: their roster, calls and streams to them by lane, and the handlers of the
//! streams that they open to this node. It does not know what a lane carries.

mod call_links;
mod calls;
mod lanes;
mod peers;
mod roster;

pub use calls::{CallPurpose, Calls};
pub(crate) use lanes::{Lane, Lanes};
pub use peers::PeerFault;
pub(crate) use peers::Peers;
pub(crate) use roster::{Roster, RosterEntry, RosterView, list};
mod exits;
