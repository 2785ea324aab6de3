//! Commands that change sessions and what they own.

mod acquire_lock;
mod admission;
mod close_session;
mod expire_sessions;
mod listen;
mod move_session;
mod publish_will;
mod register_handler;
mod release_lock;
mod select;
mod unlisten;
