//! What an imported node needs before devices can log in: the administrator's password and profile, and the rules.

use crate::commands::import::script_name;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_runtime::entropy;

const PASSWORD_FILE: &str = "admin.password";
const PROFILE: &str = "client.toml";

/// Names a password for `admin` in the settings. Gives the name, text and mode of its file and of a client profile.
pub(in crate::commands::import) fn files(
    to: &mut Translation,
) -> anyhow::Result<[(&'static str, String, u32); 2]> {
    // The limit on guesses spares a password of 64 characters, so nobody can lock `admin` out.
    let mut random = [0; 32];
    entropy::fill(&mut random).map_err(|_| anyhow::anyhow!("cannot generate a password"))?;
    to.set(&Place::of("generated"), "security.admin_password_file", PASSWORD_FILE);
    let profile = format!(
        "addresses = [\"127.0.0.1:7400\"]  # the node's client.listen\nca = \"pki/ca.pem\"\n\
         principal = \"admin\"\npassword_file = \"{PASSWORD_FILE}\"\n"
    );
    let password = hex::encode(random) + "\n";
    Ok([(PASSWORD_FILE, password, 0o600), (PROFILE, profile, 0o644)])
}

/// The commands that start the node and apply so many scripts.
pub(in crate::commands::import) fn commands(scripts: usize) -> Vec<String> {
    let run =
        "quorate run --config node.toml  # stop Mosquitto first; continue in another terminal";
    let apply = |at| format!("quorate security apply {} --profile {PROFILE}", script_name(at));
    std::iter::once(run.to_owned()).chain((0..scripts).map(apply)).collect()
}
