//! The settings that an import has found, and its notes on all that differs.

use std::collections::{BTreeMap, BTreeSet};

use toml::Value;

use super::source::Place;
use crate::commands::configuration::refused;
use quorate_domain::node::name::NodeName;
use quorate_runtime::config::{ConfigError, NodeSettings, RunFlags};

#[derive(Debug, Default)]
pub(super) struct Translation {
    /// By key, each with the place that it is from.
    settings: BTreeMap<&'static str, (Value, Place)>,
    notes: BTreeSet<Note>,
    /// Where clients reach the node, if the files say so.
    pub(super) client_host: Option<String>,
}

/// Something that was left out, changed or estimated.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub(super) struct Note {
    #[serde(flatten)]
    pub(super) place: Place,
    pub(super) what: String,
    pub(super) why: String,
}

impl Translation {
    pub(super) fn set(&mut self, place: &Place, key: &'static str, value: impl Into<Value>) {
        self.settings.insert(key, (value.into(), place.clone()));
    }

    pub(super) fn note(&mut self, place: &Place, what: impl Into<String>, why: impl Into<String>) {
        self.notes.insert(Note { place: place.clone(), what: what.into(), why: why.into() });
    }

    /// Names certificates if the node listens for other machines; gives the commands that make them.
    pub(super) fn add_certificates(&mut self, name: &NodeName) -> Vec<String> {
        if !self.settings.keys().any(|key| key.ends_with("listen")) {
            return Vec::new();
        }
        let place = Place::of("quorate cert");
        self.set(&place, "tls.ca", "pki/ca.pem");
        self.set(&place, "tls.certificate", format!("pki/{name}.pem"));
        self.set(&place, "tls.key", format!("pki/{name}.key"));
        let host = self.client_host.as_deref().unwrap_or(name.as_str());
        vec![
            "quorate cert ca --dir pki  # once for all nodes".to_owned(),
            format!("quorate cert node {name} --dir pki --host {host}  # where clients reach it"),
        ]
    }

    /// The text of node.toml. A value that a node would refuse is refused at its place.
    pub(super) fn to_toml(&self, origin: &str) -> anyhow::Result<String> {
        let mut text = format!("# Imported from the configuration of {origin}.\n");
        // With sections, as the manual and `config print` write them. The keys without one come first.
        let mut sections: BTreeMap<&str, String> = BTreeMap::new();
        for (key, (value, place)) in &self.settings {
            let (section, key) = key.split_once('.').unwrap_or(("", *key));
            sections.entry(section).or_default().push_str(&format!("{key} = {value}  # {place}\n"));
        }
        for (section, lines) in sections {
            if !section.is_empty() {
                text.push_str(&format!("\n[{section}]\n"));
            }
            text.push_str(&lines);
        }
        let parsed = NodeSettings::parse(&text, "node.toml".as_ref(), &RunFlags::default());
        let Err(error) = parsed else { return Ok(text) };
        if let ConfigError::Value { key, .. } = &error
            && let Some((_, place)) = self.settings.get(key)
        {
            return Err(place.refuse(error));
        }
        Err(refused(error))
    }

    /// In the order of files and lines.
    pub(super) fn into_notes(self) -> BTreeSet<Note> {
        self.notes
    }
}
