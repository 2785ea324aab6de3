//! The machine that running code is on: a [`Host`] in a simulated world, else none.
//!
//! Without the feature `simulation` there are no hosts, and nothing of this is left in the program.

#[cfg(not(feature = "simulation"))]
mod absent;
mod planted;
#[cfg(feature = "simulation")]
mod simulated;

#[cfg(not(feature = "simulation"))]
pub use absent::{Host, attach};
pub use planted::PlantedFault;
#[cfg(feature = "server")]
pub use planted::is_planted;
#[cfg(feature = "simulation")]
pub use planted::plant;
#[cfg(feature = "simulation")]
pub use simulated::{Attached, Host, attach};
