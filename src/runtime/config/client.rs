//! The client profile: addresses of the cluster, its certificate authority, the principal.
//!
//! ```toml
//! addresses = ["127.0.0.1:7400", "127.0.0.1:7410"]
//! ca = "ca.pem"
//! principal = "admin"
//! password_file = "admin.password"
//! ```

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::error::ConfigError;
use super::keys::refuse_unknown;
use super::password_file::read_password;
use super::text_file::read_text;
use quorate_model::node::address::{NodeAddress, WebAddress};

/// Addresses in a client's file.
const ADDRESSES_MAX: usize = 64;
const KEYS: [&str; 7] =
    ["addresses", "ca", "principal", "password_file", "token_file", "certificate", "key"];

/// How to reach a cluster, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSettings {
    /// The nodes' client ports, 1 to 64, tried in this order. Where UDP is blocked, their ports for browsers, as in
    /// `wss://10.0.0.1:7403`.
    pub addresses: Vec<String>,
    /// The certificate authority that signed the nodes' certificates.
    pub ca: PathBuf,
    /// The principal to authenticate as; none is anonymous.
    pub principal: Option<String>,
    /// Where the principal's password is, alone on one line.
    pub password_file: Option<PathBuf>,
    /// Where a bearer token is, alone on one line, instead of principal and password.
    pub token_file: Option<PathBuf>,
    /// A client certificate and its key. Without principal and token they are the credentials, for nodes with
    /// `client.certificates = true`.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// As written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientFile {
    addresses: Option<Vec<String>>,
    ca: Option<PathBuf>,
    principal: Option<String>,
    password_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl ClientSettings {
    /// Reads a client's file; relative paths in it are relative to it.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(path)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        Self::parse(&text, path)
    }

    /// Reads the text of the client's file at `path`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let syntax = |error: toml::de::Error| ConfigError::syntax(path, text, &error);
        let table: toml::Table = toml::from_str(text).map_err(syntax)?;
        refuse_unknown(path, &table, &KEYS)?;
        let file: ClientFile = toml::from_str(text).map_err(syntax)?;
        let base = path.parent().unwrap_or_else(|| Path::new(""));
        let addresses = addresses(file.addresses.unwrap_or_default())?;
        let ca = file.ca.ok_or(ConfigError::Missing {
            key: "ca",
            fix: "specify the file that contains the cluster's CA certificate",
        })?;
        let certificate = match (file.certificate, file.key) {
            (Some(certificate), Some(key)) => Some((base.join(certificate), base.join(key))),
            (None, None) => None,
            (Some(_), None) => {
                return Err(ConfigError::Missing {
                    key: "key",
                    fix: "specify the certificate's private key, or remove certificate",
                });
            }
            (None, Some(_)) => {
                return Err(ConfigError::Missing {
                    key: "certificate",
                    fix: "specify the key's certificate, or remove key",
                });
            }
        };
        if file.password_file.is_some() && file.principal.is_none() {
            return Err(ConfigError::Missing {
                key: "principal",
                fix: "specify the principal that the password belongs to, or remove password_file",
            });
        }
        if file.principal.is_some() && file.password_file.is_none() && file.token_file.is_none() {
            return Err(ConfigError::Missing {
                key: "password_file",
                fix: "specify the file that contains the principal's password; to log in with only a \
                     certificate, remove principal",
            });
        }
        if let (Some(token), Some(_)) = (&file.token_file, &file.principal) {
            return Err(ConfigError::Value {
                key: "token_file",
                value: token.display().to_string(),
                limit: "a token already identifies its principal".to_owned(),
                fix: "remove either principal and password_file, or token_file",
            });
        }
        Ok(Self {
            addresses,
            ca: base.join(ca),
            principal: file.principal,
            password_file: file.password_file.map(|file| base.join(file)),
            token_file: file.token_file.map(|file| base.join(file)),
            certificate,
        })
    }

    /// The principal's password, if one is needed.
    ///
    /// # Errors
    /// As [`read_password`].
    pub fn password(&self) -> Result<Option<String>, ConfigError> {
        let read = |path: &PathBuf| read_password("password_file", path);
        self.password_file.as_ref().map(read).transpose()
    }

    /// The bearer token, if there is one.
    ///
    /// # Errors
    /// As [`read_password`].
    pub fn token(&self) -> Result<Option<String>, ConfigError> {
        let read = |path: &PathBuf| read_password("token_file", path);
        self.token_file.as_ref().map(read).transpose()
    }

    /// The file with these settings, paths unchanged.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut table = toml::Table::new();
        let addresses = self.addresses.iter().map(|address| address.as_str().into()).collect();
        table.insert("addresses".to_owned(), toml::Value::Array(addresses));
        let path = |path: &Path| toml::Value::from(path.to_string_lossy().into_owned());
        table.insert("ca".to_owned(), path(&self.ca));
        if let Some(principal) = &self.principal {
            table.insert("principal".to_owned(), principal.as_str().into());
        }
        if let Some(file) = &self.password_file {
            table.insert("password_file".to_owned(), path(file));
        }
        if let Some(file) = &self.token_file {
            table.insert("token_file".to_owned(), path(file));
        }
        if let Some((certificate, key)) = &self.certificate {
            table.insert("certificate".to_owned(), path(certificate));
            table.insert("key".to_owned(), path(key));
        }
        table.to_string()
    }
}

fn addresses(written: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let fix = "list the nodes' client ports, as in [\"10.0.0.1:7400\"]";
    if written.is_empty() {
        return Err(ConfigError::Missing { key: "addresses", fix });
    }
    if written.len() > ADDRESSES_MAX {
        return Err(ConfigError::Value {
            key: "addresses",
            value: format!("{} addresses", written.len()),
            limit: format!("at most {ADDRESSES_MAX}"),
            fix: "a few are enough to find the rest",
        });
    }
    for text in &written {
        if WebAddress::of_web_socket(text).is_none() {
            NodeAddress::parse(text).map_err(|error| ConfigError::Value {
                key: "addresses",
                value: text.clone(),
                limit: error.to_string(),
                fix,
            })?;
        }
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientSettings, String> {
        let settings = ClientSettings::parse(text, Path::new("/etc/q/client.toml"));
        settings.map_err(|error| error.to_string())
    }

    #[test]
    fn a_whole_file_is_understood_and_comes_back() {
        let settings = parse(
            "addresses = ['127.0.0.1:7400', 'wss://n2.example:7403']\nca = 'ca.pem'\n\
             principal = 'admin'\npassword_file = '/run/secret'\n\
             certificate = 'a.pem'\nkey = 'a.key'\n",
        )
        .unwrap();
        assert_eq!(settings.addresses.len(), 2);
        assert_eq!(settings.ca, Path::new("/etc/q/ca.pem"));
        assert_eq!(settings.password_file.as_deref(), Some(Path::new("/run/secret")));
        let (certificate, key) = settings.certificate.clone().unwrap();
        assert_eq!((certificate, key), ("/etc/q/a.pem".into(), "/etc/q/a.key".into()));
        assert_eq!(parse(&settings.to_toml()), Ok(settings));
    }

    #[test]
    fn what_is_wrong_is_named() {
        let good = "addresses = ['a:1']\nca = 'ca.pem'\n";
        assert!(parse(good).unwrap().certificate.is_none());
        for (text, words) in [
            ("ca = 'x'", "addresses is missing"),
            ("addresses = []\nca = 'x'", "addresses is missing"),
            ("addresses = ['a']\nca = 'x'", "is not an address"),
            ("addresses = ['https://a:1']\nca = 'x'", "is not an address"),
            ("addresses = ['a:1']", "ca is missing"),
            ("addresses = ['a:1']\nca = 7", "line 2"),
            ("adresses = ['a:1']", "did you mean addresses?"),
            ("addresses = ['a:1']\nca = 'x'\ncertificate = 'c'", "key is missing"),
            ("addresses = ['a:1']\nca = 'x'\nkey = 'c'", "certificate is missing"),
            ("addresses = ['a:1']\nca = 'x'\npassword_file = 'p'", "principal is missing"),
            (
                "addresses = ['a:1']\nca = 'x'\nprincipal = 'p'\ntoken_file = 't'",
                "remove either principal",
            ),
            ("addresses = ['a:1']\nca = 'x'\nprincipal = 'p'", "password_file is missing"),
            ("addresses = [", "cannot parse"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(words), "{text:?}: {error}");
        }
        let many = format!("ca = 'x'\naddresses = {:?}", vec!["a:1"; 65]);
        assert!(parse(&many).unwrap_err().contains("at most 64"));
    }

    #[test]
    fn files_that_are_not_there_are_named() {
        let settings =
            parse("addresses = ['a:1']\nca = 'c'\nprincipal = 'x'\npassword_file = 'p'\n").unwrap();
        assert!(settings.password().unwrap_err().to_string().contains("/etc/q/p"));
        let gone = ClientSettings::load(Path::new("/etc/q/none.toml"));
        assert!(matches!(gone, Err(ConfigError::Read { .. })));
    }
}
