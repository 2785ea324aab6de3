//! Sessions that others control, what they hold, and what follows their end.

mod control;
mod crowd;
mod ended;
mod fleet_rules;
mod locks;
mod selections;
mod tickets;
