//! Reads `mosquitto.conf` and the files of its `include_dir`, and assigns each option to its listener.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::files::{Installation, Line, first_word};
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_runtime::config::text_file::NotText;

/// Options that belong to the listener before them.
const OF_LISTENER: &str = "accept_protocol_versions bind_interface cafile capath certfile ciphers ciphers_tls1.3 \
    crlfile dhparamfile disable_client_cert_date_checks enable_proxy_protocol http_dir keyfile \
    listener_allow_anonymous listener_auto_id_prefix max_connections max_qos max_topic_alias \
    max_topic_alias_broker maximum_qos mount_point plugin_use protocol proxy_protocol_v2_require_tls psk_hint \
    require_certificate socket_domain tls_engine tls_engine_kpass_sha1 tls_keyform tls_version \
    use_identity_as_username use_subject_as_username use_username_as_clientid websockets_origin";
/// Options that belong to the listener before them with `per_listener_settings true`, and otherwise to all.
const OF_SECURITY: &str = "acl_file allow_anonymous auth_plugin password_file plugin";
/// Options that restrict the clients of all listeners in ways that the import cannot follow.
const OF_ALL_CLIENTS: &str = "clientid_prefixes global_plugin";

/// One line of the configuration.
#[derive(Debug)]
pub(super) struct ConfOption {
    pub(super) place: Place,
    pub(super) key: String,
    /// The rest of the line.
    pub(super) value: String,
}

/// Options by their keys. The last line with a key counts.
pub(super) type Section = BTreeMap<String, ConfOption>;

/// A whole configuration.
#[derive(Debug, Default)]
pub(super) struct Conf {
    /// Each has the option `listener`.
    pub(super) listeners: Vec<Section>,
    /// The options of a listener that precede every `listener` of their file, with `port` and `bind_address`.
    pub(super) default_listener: Section,
    /// The security options that apply to every listener.
    pub(super) security: Section,
    pub(super) others: Vec<ConfOption>,
    is_per_listener: bool,
}

pub(super) fn read(installation: &Installation, to: &mut Translation) -> anyhow::Result<Conf> {
    let main = installation.lines(&installation.conf).map_err(|error| {
        Place::of(&installation.conf.to_string_lossy()).refuse(format!("cannot read it: {error}"))
    })?;
    let (mut conf, mut listener) = (Conf::default(), None);
    for option in options_of(main)? {
        if option.key != "include_dir" {
            conf.add(option, &mut listener)?;
            continue;
        }
        let dir = installation.locate(&option, to);
        for path in included(&dir).map_err(|error| option.unreadable(&dir, &error))? {
            let lines = installation.lines(&path);
            // As in Mosquitto, each file starts with the default listener.
            let mut listener = None;
            for inner in options_of(lines.map_err(|error| option.unreadable(&path, &error))?)? {
                conf.add(inner, &mut listener)?;
            }
        }
    }
    Ok(conf)
}

fn options_of(lines: Vec<Line>) -> anyhow::Result<Vec<ConfOption>> {
    let lines = lines.into_iter().filter(|line| !line.text.starts_with('#'));
    let option = |Line { place, text, .. }| {
        let (key, value) = first_word(&text);
        if value.is_empty() {
            return Err(
                place.refuse("write an option, a space and its value, or start the line with #")
            );
        }
        Ok(ConfOption { place, key: key.to_owned(), value: value.to_owned() })
    };
    lines.map(option).collect()
}

/// The `.conf` files of a directory in Mosquitto's order: letter by letter, and upper case before lower case.
fn included(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
    paths.sort_by_cached_key(|path| {
        let bytes = path.as_os_str().as_encoded_bytes().iter();
        bytes.map(|byte| (byte.to_ascii_uppercase(), *byte)).collect::<Vec<_>>()
    });
    Ok(paths)
}

/// Whether a key is among those of a list.
pub(super) fn is_among(key: &str, list: &str) -> bool {
    list.split(' ').any(|one| one == key)
}

impl Conf {
    /// `current`: the last listener of the option's file.
    fn add(&mut self, option: ConfOption, current: &mut Option<usize>) -> anyhow::Result<()> {
        let key = option.key.as_str();
        let is_security = is_among(key, OF_SECURITY);
        let section = if key == "per_listener_settings" {
            return self.set_per_listener(&option);
        } else if key == "listener" {
            *current = Some(self.listeners.len());
            self.listeners.push(Section::from([(option.key.clone(), option)]));
            return Ok(());
        } else if is_among(key, "port bind_address") {
            &mut self.default_listener
        } else if is_among(key, OF_ALL_CLIENTS) || is_security && !self.is_per_listener {
            &mut self.security
        } else if is_security || is_among(key, OF_LISTENER) {
            match current.and_then(|at| self.listeners.get_mut(at)) {
                Some(listener) => listener,
                None => &mut self.default_listener,
            }
        } else {
            self.others.push(option);
            return Ok(());
        };
        let is_single = is_among(key, "acl_file password_file");
        if let Some(first) = section.get(key).filter(|_| is_single) {
            let first = &first.place;
            let problem = format!("{key} is already set at {first}; remove one of the two lines");
            return Err(option.place.refuse(problem));
        }
        section.insert(option.key.clone(), option);
        Ok(())
    }

    fn set_per_listener(&mut self, option: &ConfOption) -> anyhow::Result<()> {
        let is_per_listener = option.flag()?;
        let sections = self.listeners.iter().chain([&self.default_listener, &self.security]);
        let earlier = sections.flat_map(Section::values).find(|it| is_among(&it.key, OF_SECURITY));
        if let Some(earlier) = earlier.filter(|_| is_per_listener != self.is_per_listener) {
            let ConfOption { key, place, .. } = earlier;
            return Err(option.place.refuse(format!("move this line before {key} at {place}")));
        }
        self.is_per_listener = is_per_listener;
        Ok(())
    }
}

impl ConfOption {
    /// The value of an option that takes one word. Mosquitto ignores what follows it.
    pub(super) fn word(&self) -> &str {
        first_word(&self.value).0
    }

    pub(super) fn flag(&self) -> anyhow::Result<bool> {
        match self.word() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(self.expected("true or false")),
        }
    }

    pub(super) fn number(&self) -> anyhow::Result<i64> {
        self.word().parse().map_err(|_| self.expected("a whole number"))
    }

    /// The error for a value of the wrong form.
    pub(super) fn expected(&self, form: &str) -> anyhow::Error {
        self.place.refuse(format!("{} takes {form}, not {:?}", self.key, self.word()))
    }

    /// The error for a file that the option names.
    pub(super) fn unreadable(&self, path: &Path, error: &io::Error) -> anyhow::Error {
        let (key, path) = (&self.key, path.display());
        if NotText::of(error).is_some() {
            return self.place.refuse(format!("cannot read {path}: {error}"));
        }
        self.place.refuse(format!(
            "cannot read {path}: {error}; correct the path of {key}, or make the file readable"
        ))
    }

    pub(super) fn leave_out(&self, why: impl Into<String>, to: &mut Translation) {
        to.note(&self.place, format!("{} is left out", self.key), why);
    }
}
