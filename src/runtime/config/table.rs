//! The table of settings: one row holds all that there is to a setting.
//!
//! A row names the key, the type, the default and the legal range; its documentation is what
//! `config print` and `docs/reference/settings.md` show, and `see` names the guide for it. The type knows how a
//! value is written ([`SettingValue`]). Defaults and ranges may use the rows above them in the same section.

use std::path::{Path, PathBuf};

use toml::{Table, Value};

use super::error::ConfigError;
use super::value::{Invalid, SettingValue, plain};

/// A node's configuration as written.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) table: Table,
    /// What relative paths in the file are relative to; empty without a file.
    pub(super) base: PathBuf,
}

/// A setting with its value, as `config print` and the manual show it.
#[derive(Debug)]
pub struct Row {
    /// With its section, as in `cluster.expect`.
    pub key: &'static str,
    /// What the setting does. The text begins with a space.
    pub meaning: &'static str,
    /// The default, as a value or in words.
    pub default: String,
    /// The page of the manual that explains the setting; empty if there is none.
    pub guide: &'static str,
    /// None for what is not set.
    pub(super) value: Option<Value>,
}

impl Written {
    /// What is written for a key.
    pub(super) fn get(&self, key: &str) -> Option<&Value> {
        match key.split_once('.') {
            Some((section, name)) => self.table.get(section)?.as_table()?.get(name),
            None => self.table.get(key),
        }
    }

    /// Writes over a key.
    pub(super) fn set(&mut self, key: &str, value: Value) {
        let (section, name) = key.split_once('.').unwrap_or(("", key));
        let table = match section {
            "" => &mut self.table,
            section => {
                let table = self.table.entry(section).or_insert_with(|| Table::new().into());
                let Value::Table(table) = table else { return };
                table
            }
        };
        table.insert(name.to_owned(), value);
    }

    pub(super) fn read<T: SettingValue>(
        &self,
        key: &'static str,
    ) -> Result<Option<T>, ConfigError> {
        let read = |value| T::read(value, &self.base);
        self.get(key).map(read).transpose().map_err(|Invalid { value, legal, fix }| {
            ConfigError::Value { key, value, limit: legal, fix }
        })
    }
}

/// Refuses a value outside of its legal range.
pub(super) fn within<T: SettingValue + PartialOrd>(
    key: &'static str,
    value: &T,
    least: &T,
    most: &T,
) -> Result<(), ConfigError> {
    if value.show().is_none() || (least <= value && value <= most) {
        return Ok(());
    }
    Err(ConfigError::Value {
        key,
        value: plain(value),
        limit: format!("from {} to {}", plain(least), plain(most)),
        fix: match key {
            // Other brokers read 0 as no limit.
            "mqtt.publish_rate_max" | "limits.publish_rate_max" => {
                "set it within this range, or remove it for no limit"
            }
            "cluster.feature_level" if value < least => {
                "remove it, because this version serves no lower level; for a rolling upgrade, first let the level rise to 8 under version 0.1.2"
            }
            _ => "set it within this range",
        },
    })
}

/// The default of a row: in words, if it has any.
pub(super) fn default_text(words: &[&str], default: &impl SettingValue) -> String {
    words.first().map_or_else(|| plain(default), |words| (*words).to_owned())
}

/// The directory of a path; empty without one.
pub(super) fn directory_of(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}

/// Makes one struct for each section, with a field for each row.
macro_rules! settings {
    ($written:ident; $(
        $(#[doc = $about:literal])+
        $section:ident $prefix:literal {$(
            $(#[doc = $meaning:literal])+
            $(#[see = $guide:literal])?
            $field:ident: $type:ty = $default:expr
                $(, shown $words:literal)?
                $(, from $least:expr => $most:expr)?;
        )+}
    )+) => {
        $(
            $(#[doc = $about])+
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $section {
                $($(#[doc = $meaning])+ pub $field: $type,)+
            }

            impl $section {
                const KEYS: &'static [&'static str] = &[$(concat!($prefix, stringify!($field))),+];

                fn read($written: &Written) -> Result<Self, ConfigError> {
                    $(
                        let key = concat!($prefix, stringify!($field));
                        let $field: $type = $written.read(key)?.unwrap_or_else(|| $default);
                        $(within(key, &$field, &$least, &$most)?;)?
                    )+
                    Ok(Self { $($field),+ })
                }

                fn rows(&self, defaults: &Self) -> Vec<Row> {
                    vec![$(Row {
                        key: concat!($prefix, stringify!($field)),
                        meaning: concat!($($meaning),+),
                        default: default_text(&[$($words)?], &defaults.$field),
                        guide: concat!($($guide)?),
                        value: self.$field.show(),
                    }),+]
                }
            }
        )+

        /// Every key, and how the text of its environment variable is read.
        pub(super) fn variable_readers() -> Vec<(&'static str, fn(&str) -> toml::Value)> {
            vec![$($((concat!($prefix, stringify!($field)), <$type>::of_variable)),+),+]
        }

        /// Every key, with its section.
        pub(super) fn known_keys() -> Vec<&'static str> {
            [$($section::KEYS),+].concat()
        }
    };
}
pub(super) use settings;
