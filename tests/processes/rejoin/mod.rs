//! Nodes that stop, are killed and come back under load.

mod all_killed;
mod calls;
mod chaos;
mod fleet;
mod leader_killed;
mod outage;
mod spread;
mod stops;
mod switches;
