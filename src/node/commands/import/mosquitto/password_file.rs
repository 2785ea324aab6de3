//! Reads the password file: a user name, a colon and a hash on each line. No note or error quotes what follows the colon.

use std::collections::BTreeMap;

use super::files::Line;
use crate::commands::import::translation::Translation;
use quorate_domain::limits::{PRINCIPAL_BYTES_MAX, PRINCIPALS_MAX};
use quorate_domain::security::store::ADMINISTRATOR;
use quorate_gateway::session::credentials::imported_hash::{ITERATIONS_MAX, is_importable};

/// A user who becomes a principal.
#[derive(Debug)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) hash: String,
}

pub(super) fn read(lines: &[Line], to: &mut Translation) -> anyhow::Result<Vec<User>> {
    let (mut users, mut places) = (Vec::new(), BTreeMap::new());
    for line in lines {
        let Some((name, rest)) = line.text.split_once(':') else {
            to.note(&line.place, "the line is left out", "it has no colon after a user name");
            continue;
        };
        let (name, hash) = (name.trim_ascii(), rest.split(':').next().unwrap_or(rest).trim_ascii());
        // Versions of Mosquitto differ in which of the two passwords they accept.
        if let Some(first) = places.insert(name, &line.place) {
            let problem =
                format!("the user {name:?} is also at {first}; remove one of the two lines");
            return Err(line.place.refuse(problem));
        }
        match obstacle_of(name, hash) {
            Some(why) => to.note(&line.place, format!("the user {name:?} is left out"), why),
            None => users.push(User { name: name.to_owned(), hash: hash.to_owned() }),
        }
        if users.len() >= PRINCIPALS_MAX {
            return Err(line.place.refuse(format!(
                "a cluster has at most {PRINCIPALS_MAX} principals, including admin; remove users, and let an \
                 authentication handler check their passwords"
            )));
        }
    }
    Ok(users)
}

/// Why a user cannot become a principal.
fn obstacle_of(name: &str, hash: &str) -> Option<String> {
    if name == ADMINISTRATOR {
        let why = "that is the cluster's administrator, who may do everything; rename the user, or put its password \
            into security.admin_password_file";
        Some(why.to_owned())
    } else if name.is_empty() || name.len() > PRINCIPAL_BYTES_MAX || name.contains(char::is_control)
    {
        Some(format!("a name has 1 to {PRINCIPAL_BYTES_MAX} bytes, and no control characters"))
    } else if !hash.starts_with('$') {
        Some(
            "Mosquitto accepts only hashed passwords; hash them with `mosquitto_passwd -U`"
                .to_owned(),
        )
    } else if !is_importable(hash) {
        Some(format!(
            "its hash is damaged or too costly (at most {ITERATIONS_MAX} iterations); set the password again with \
             mosquitto_passwd"
        ))
    } else {
        None
    }
}
