//! The files with the credentials of a remote server, in the node's directory: `remotes/NAME.pem` has the certificate
//! authority of the other cluster, and `remotes/NAME.password` the password of the principal there. They are never in
//! the log: every node that may lead has its own.

use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_client::ClientConfig;
use quorate_domain::session::delivery_settings::CONFLATION;
use quorate_domain::topic::tree::remotes::RemoteDefinition;
use quorate_runtime::config::{ConfigError, read_password};
use quorate_transport::TlsError;
use quorate_transport::tls::Authority;

/// The folder in the node's directory.
const FOLDER: &str = "remotes";
/// The group may have access, because Kubernetes mounts a Secret that way.
const OTHERS: u32 = 0o007;

/// Why the credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialsError {
    /// No certificate authority.
    #[error("this node needs the certificate authority of the other cluster in {}", path.display())]
    Authority { path: PathBuf, source: Box<TlsError> },
    /// The password cannot be read.
    #[error(transparent)]
    Password(#[from] ConfigError),
    /// The file of the password cannot be examined.
    #[error("this node needs the password for the other cluster in {}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// All users can read the password.
    #[error("other users can read {}: restrict its permissions with chmod 600", path.display())]
    Readable { path: PathBuf },
}

/// The file with the certificate authority, and that with the password.
fn files(dir: &Path, definition: &RemoteDefinition) -> [PathBuf; 2] {
    ["pem", "password"]
        .map(|ending| dir.join(FOLDER).join(format!("{}.{ending}", definition.credentials)))
}

/// When the files or their permissions were changed last, in seconds and nanoseconds. Blocks on the disk.
pub(super) fn last_changes(dir: &Path, definition: &RemoteDefinition) -> [Option<(i64, i64)>; 2] {
    files(dir, definition).map(|path| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.ctime(), found.ctime_nsec()))
    })
}

/// The configuration of a client of the other cluster. Blocks on the disk.
pub(super) fn configuration(
    dir: &Path,
    definition: &RemoteDefinition,
) -> Result<ClientConfig, CredentialsError> {
    let [path, password_path] = files(dir, definition);
    let authority = Authority::load(&path).map_err(|source| CredentialsError::Authority {
        path: path.clone(),
        source: source.into(),
    })?;
    let addresses = definition.addresses.iter().map(ToString::to_string);
    let mut config = ClientConfig::new(addresses, authority);
    config.name = format!("{}, link {}", config.name, definition.name);
    // The link opens the next session itself, at its stored position.
    config.renew_session = false;
    config.patience.request = std::time::Duration::from_secs(10);
    config.retain_values = false;
    config.progress = true;
    config.continues = true;
    // An explicit interval also applies to a quiet link, whose copies would otherwise be stale for longer after a failure.
    config.patience.heartbeat = std::time::Duration::from_secs(2);
    // No value is skipped, and no topic unsubscribed, when the link is slow.
    config.properties.insert(CONFLATION.to_owned(), "off".to_owned());
    if definition.principal.is_empty() {
        return Ok(config);
    }
    let path = password_path;
    let found = std::fs::metadata(&path)
        .map_err(|source| CredentialsError::File { path: path.clone(), source })?;
    if found.permissions().mode() & OTHERS != 0 {
        return Err(CredentialsError::Readable { path });
    }
    let password = read_password("password", &path)?;
    Ok(config.password(definition.principal.clone(), password))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;
    use crate::files::with_causes;
    use quorate_domain::topic::path::TopicPath;
    use quorate_protocol::handshake::Credentials;
    use quorate_transport::certificate::make_ca;

    #[test]
    fn the_files_of_a_remote_server_are_read_and_only_its_node_may_read_its_password() {
        let dir = tempfile::tempdir().unwrap();
        let mut definition = RemoteDefinition {
            name: "paris".to_owned(),
            addresses: vec!["127.0.0.1:7400".parse().unwrap()],
            selector: "?a//".to_owned(),
            branch: TopicPath::parse("remote").unwrap(),
            principal: "link".to_owned(),
            credentials: "france".to_owned(),
        };
        let refusal = |definition: &RemoteDefinition| {
            with_causes(&configuration(dir.path(), definition).unwrap_err())
        };
        let at = |name: &str| dir.path().join("remotes").join(name);
        assert!(refusal(&definition).contains("remotes/france.pem"), "{}", refusal(&definition));
        fs::create_dir(dir.path().join("remotes")).unwrap();
        fs::write(at("france.pem"), make_ca("test").unwrap().certificate).unwrap();
        assert!(refusal(&definition).contains("france.password"), "{}", refusal(&definition));
        fs::write(at("france.password"), "open sesame\n").unwrap();
        fs::set_permissions(at("france.password"), Permissions::from_mode(0o644)).unwrap();
        assert!(refusal(&definition).contains("chmod 600"), "{}", refusal(&definition));
        fs::set_permissions(at("france.password"), Permissions::from_mode(0o640)).unwrap();
        let config = configuration(dir.path(), &definition).unwrap();
        let password =
            Credentials::Password { principal: "link".into(), password: "open sesame".into() };
        assert_eq!(config.credentials, password);
        assert_eq!(config.properties.get("$Conflation").map(String::as_str), Some("off"));
        fs::remove_file(at("france.password")).unwrap();
        definition.principal.clear();
        let config = configuration(dir.path(), &definition).unwrap();
        assert_eq!(config.credentials, Credentials::Anonymous);
    }
}
