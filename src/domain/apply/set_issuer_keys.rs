//! Store the public keys that the leader has fetched from an issuer of tokens. Idempotent by content.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::limits::KEY_SET_BYTES_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::security::logins::KeySet;
use crate::topic::tree::TopicTree;

/// Store the keys of an issuer. This makes no version of the rules.
#[derive(Debug, Clone, PartialEq)]
pub struct SetIssuerKeys {
    pub issuer: String,
    /// The issuer's URL when the keys were fetched. The command is refused if the rules have another one now.
    pub url: String,
    /// A JSON Web Key Set.
    pub keys: String,
}

#[derive(Archive, Serialize)]
struct SetIssuerKeysV1 {
    issuer: String,
    url: String,
    keys: String,
}

impl StoredCommand for SetIssuerKeys {
    fn write(&self) -> Packed {
        let Self { issuer, url, keys } = self.clone();
        pack(1, &SetIssuerKeysV1 { issuer, url, keys })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetIssuerKeysV1 = access(bytes)?;
        Ok(Self {
            issuer: archive.issuer.to_string(),
            url: archive.url.to_string(),
            keys: archive.keys.to_string(),
        })
    }

    fn sample() -> Self {
        let [issuer, url, keys] = ["corp", "http://a", "{}"].map(str::to_owned);
        Self { issuer, url, keys }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { keys: choices.text(&["{}", "{\"keys\":[]}"]), ..Self::sample() }
    }
}

impl InternalRules for SetIssuerKeys {
    fn describe(&self, _: &TopicTree) -> String {
        format!("store the keys of the issuer {:?}", self.issuer)
    }
}

impl SetIssuerKeys {
    pub(crate) fn apply(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { issuer, url, keys } = self;
        let is_fetched = configuration.security().store().fetches_keys(&issuer, &url);
        if !is_fetched || keys.len() > KEY_SET_BYTES_MAX {
            return Err(Rejection::NoSuchIssuer);
        }
        if configuration.keys_of(&issuer) != Some(keys.as_str()) {
            let set = KeySet { url, keys: keys.into(), changed_ms: context.wall_time_ms };
            configuration.logins_mut().set_key_set(&issuer, Some(set));
            effects.push(Effect::Configuration);
        }
        Ok(Outcome::Done)
    }
}
