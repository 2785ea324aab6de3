//! Reads a node's settings from its file, the environment variables and the flags of `run`.

use std::path::{Path, PathBuf};

use super::{
    BackupSettings, ClientListenSettings, ClusterSettings, HttpSettings, IdentitySettings,
    LimitSettings, LogSettings, MachineSettings, MqttSettings, NodeSettings, PeerListenSettings,
    ReplicationSwitches, SecuritySettings, TelemetrySettings, TlsSettings, WebSettings, known_keys,
};
use crate::config::check::{check, tls_files};
use crate::config::error::ConfigError;
use crate::config::keys::refuse_unknown;
use crate::config::seed_ranges;
use crate::config::table::{Written, directory_of};
use crate::config::text_file::read_text;
use crate::config::variables::Variables;

/// The flags of `run`; each overrides the file.
#[derive(Debug, Clone, Default)]
pub struct RunFlags {
    /// `--name`
    pub name: Option<String>,
    /// `--dir`, relative to the working directory.
    pub dir: Option<PathBuf>,
    /// `--listen`
    pub listen: Option<String>,
    /// `--peer-listen`
    pub peer_listen: Option<String>,
    /// `--http`
    pub http: Option<String>,
    /// `--web`
    pub web: Option<String>,
    /// `--seeds`
    pub seeds: Option<Vec<String>>,
    /// `--expect`
    pub expect: Option<i64>,
}

impl NodeSettings {
    /// Reads the file, if there is one, adds environment variables and flags, and checks all of it.
    ///
    /// # Errors
    /// [`ConfigError`], exit code 2.
    pub fn load(path: Option<&Path>, flags: &RunFlags) -> Result<Self, ConfigError> {
        let mut written = match path {
            Some(path) => {
                let text = read_text(path)
                    .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
                Self::written(&text, path)?
            }
            None => Written::default(),
        };
        let variables = Variables::apply(std::env::vars_os(), &mut written)?;
        let data = written.base.join("data");
        let mut settings = Self::of(written, flags).map_err(|error| variables.explain(error))?;
        if flags.dir.is_none() {
            variables.check_directory(&settings.dir, &data.join(settings.name.as_str()))?;
        }
        settings.warnings.extend(variables.warnings);
        Ok(settings)
    }

    /// The same from the text of the file at `path`, without environment variables.
    ///
    /// # Errors
    /// [`ConfigError`], exit code 2.
    pub fn parse(text: &str, path: &Path, flags: &RunFlags) -> Result<Self, ConfigError> {
        Self::of(Self::written(text, path)?, flags)
    }

    fn written(text: &str, path: &Path) -> Result<Written, ConfigError> {
        let table =
            toml::from_str(text).map_err(|error| ConfigError::syntax(path, text, &error))?;
        refuse_unknown(path, &table, &known_keys())?;
        Ok(Written { table, base: directory_of(path) })
    }

    pub(super) fn of(mut written: Written, flags: &RunFlags) -> Result<Self, ConfigError> {
        for (key, text) in [
            ("name", &flags.name),
            ("client.listen", &flags.listen),
            ("peer.listen", &flags.peer_listen),
            ("http.listen", &flags.http),
            ("web.listen", &flags.web),
        ] {
            if let Some(text) = text {
                written.set(key, text.as_str().into());
            }
        }
        if let Some(seeds) = &flags.seeds {
            written.set("cluster.seeds", seeds.clone().into());
        }
        if let Some(expect) = flags.expect {
            written.set("cluster.expect", expect.into());
        }
        if let Some(seeds) = written.get("cluster.seeds").and_then(|seeds| seeds.as_array()) {
            let seeds = seed_ranges::expanded(seeds)?;
            written.set("cluster.seeds", seeds.into());
        }
        // First: without it the error would be about the quorum, whose range depends on it.
        let seeds = written.get("cluster.seeds").and_then(|seeds| seeds.as_array());
        let has_others = seeds.is_some_and(|seeds| !seeds.is_empty())
            || written.get("cluster.multicast").is_some();
        if has_others && written.get("cluster.expect").is_none() {
            return Err(ConfigError::Missing {
                key: "cluster.expect",
                fix: "with seeds or multicast, set it to the number of nodes that bootstrap the cluster, \
                     including this one",
            });
        }
        let IdentitySettings { name, dir } = IdentitySettings::read(&written)?;
        let mut settings = Self {
            name,
            dir: flags.dir.clone().unwrap_or(dir),
            node: MachineSettings::read(&written)?,
            client: ClientListenSettings::read(&written)?,
            peer: PeerListenSettings::read(&written)?,
            http: HttpSettings::read(&written)?,
            web: WebSettings::read(&written)?,
            requires_web_port: written.get("web.listen").is_some(),
            mqtt: MqttSettings::read(&written)?,
            cluster: ClusterSettings::read(&written)?,
            replication: ReplicationSwitches::read(&written)?,
            tls: tls_files(TlsSettings::read(&written)?)?,
            log: LogSettings::read(&written)?,
            backup: BackupSettings::read(&written)?,
            security: SecuritySettings::read(&written)?,
            limits: LimitSettings::read(&written)?,
            telemetry: TelemetrySettings::read(&written)?,
            warnings: Vec::new(),
        };
        settings.warnings = check(&settings)?;
        if flags.dir.is_none() && written.get("dir").and_then(|dir| dir.as_str()) == Some("") {
            return Err(ConfigError::Value {
                key: "dir",
                value: "\"\"".to_owned(),
                limit: "must not be empty".to_owned(),
                fix: "specify a directory, or \".\" for the directory of the configuration file",
            });
        }
        Ok(settings)
    }
}
