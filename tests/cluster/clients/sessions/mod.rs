//! Sessions that others control, what they hold, and what follows their end.

mod control;
mod ended;
mod locks;
mod selections;
mod tickets;
