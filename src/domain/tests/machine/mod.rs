//! What commands do to the state machine, as far as the public API of the domain shows it.

mod budget;
mod cluster;
mod collectors;
mod end_users;
#[path = "../../apply/fixture.rs"]
mod fixture;
mod formats;
mod profiles;
mod removal;
mod sample;
mod security;
mod selecting;
mod sessions;
mod topics;
mod values;
mod work_levels;

use quorate_domain as domain;
