//! How structured commands are stored: as rkyv archives, one type per kind and version.
//!
//! A released archive never changes. A change is a new version with its own type, and its reader
//! beside the old one; `tests/fixtures/commands` keeps the bytes of every version. The archived
//! types are therefore separate from the commands, however similar.
//!
//! Archives are read by checked access only, and their content is parsed again into types that
//! cannot be wrong.

use bytes::Bytes;
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Portable, Serialize};

use super::CommandError;
use super::samples::Choices;
use crate::id::SessionId;
use crate::topic::headers::Headers;
use crate::topic::specification::{Specification, TopicType};
use crate::topic::update_options::{OptionsError, UpdateOptions};
use crate::topic::value::TypedValue;

/// A structured command. Its file under `apply/` implements this beside what the command does.
pub(crate) trait StoredCommand: Sized {
    /// The newest version of its archive; all versions from 1 on can be read.
    const VERSION: u16 = 1;

    /// The archive of this command, and its version.
    fn write(&self) -> Packed;

    /// Reads an archive of one of its versions. The content is checked like fresh input; a value is
    /// a slice of `bytes`.
    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError>;

    /// A command with no field at its default: `tests/fixtures/commands` keeps its bytes.
    fn sample() -> Self;

    /// A command of a fuzz input, as `sender` may send it.
    #[cfg_attr(
        not(any(test, feature = "fuzzing")),
        expect(dead_code, reason = "for tests and fuzz targets")
    )]
    fn draw(choices: &mut Choices<'_>, sender: SessionId) -> Self;
}

/// An archive and its version.
pub(crate) struct Packed {
    pub(super) version: u16,
    pub(super) archive: AlignedVec,
}

/// Archives a value as this version of its command.
pub(crate) fn pack(
    version: u16,
    value: &impl for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>,
) -> Packed {
    let archive = rkyv::to_bytes::<Error>(value);
    Packed { version, archive: archive.expect("a command is far below the 2 GiB of an archive") }
}

/// Stores the first version of a command whose parts already have a stable form in CBOR.
pub(crate) fn pack_cbor(value: &impl minicbor::Encode<()>) -> Packed {
    let mut archive = AlignedVec::new();
    archive.extend_from_slice(&minicbor::to_vec(value).expect("memory takes every byte"));
    Packed { version: 1, archive }
}

pub(crate) fn read_cbor<'a, T: minicbor::Decode<'a, ()>>(
    bytes: &'a Bytes,
) -> Result<T, CommandError> {
    minicbor::decode(bytes).map_err(|_| CommandError::Malformed)
}

/// Checked access to an archive.
pub(crate) fn access<A>(bytes: &Bytes) -> Result<&A, CommandError>
where
    A: Portable + for<'a> CheckBytes<HighValidator<'a, Error>>,
{
    rkyv::access::<A, Error>(bytes).map_err(|_| CommandError::Malformed)
}

#[derive(Archive, Serialize)]
pub(crate) struct PairV1 {
    pub(crate) key: String,
    pub(crate) value: String,
}

#[derive(Archive, Serialize)]
pub(crate) struct SpecificationV1 {
    topic_type: u8,
    properties: Vec<PairV1>,
}

#[derive(Archive, Serialize)]
pub(crate) struct ValueV1 {
    value_type: u8,
    bytes: Option<Vec<u8>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct OptionsV1 {
    always: bool,
    transient: bool,
    headers: Vec<u8>,
}

impl OptionsV1 {
    pub(crate) fn of(UpdateOptions { always, transient, headers }: &UpdateOptions) -> Self {
        Self { always: *always, transient: *transient, headers: headers.as_bytes().to_vec() }
    }
}

impl ArchivedOptionsV1 {
    pub(crate) fn read(&self) -> Result<UpdateOptions, CommandError> {
        let headers = match self.headers.is_empty() {
            true => Headers::none(),
            false => Headers::from_bytes(&self.headers).map_err(OptionsError::from)?,
        };
        Ok(UpdateOptions { always: self.always, transient: self.transient, headers })
    }
}

impl PairV1 {
    pub(crate) fn of(pairs: impl IntoIterator<Item = (String, String)>) -> Vec<Self> {
        pairs.into_iter().map(|(key, value)| Self { key, value }).collect()
    }
}

impl SpecificationV1 {
    pub(crate) fn of(specification: &Specification) -> Self {
        let properties = PairV1::of(specification.properties());
        Self { topic_type: specification.topic_type().code(), properties }
    }
}

impl ArchivedSpecificationV1 {
    pub(crate) fn read(&self) -> Result<Specification, CommandError> {
        let pairs = self.properties.iter().map(|pair| (pair.key.as_str(), pair.value.as_str()));
        Ok(Specification::new(read_type(self.topic_type)?, pairs)?)
    }
}

impl ValueV1 {
    pub(crate) fn of(value: &TypedValue) -> Self {
        let bytes = value.bytes.as_ref().map(|bytes| bytes.to_vec());
        Self { value_type: value.value_type.code(), bytes }
    }
}

impl ArchivedValueV1 {
    /// The value, as a slice of the archive's bytes.
    pub(crate) fn read(&self, bytes: &Bytes) -> Result<TypedValue, CommandError> {
        Ok(TypedValue {
            value_type: read_type(self.value_type)?,
            bytes: self.bytes.as_ref().map(|value| bytes.slice_ref(value)),
        })
    }
}

fn read_type(code: u8) -> Result<TopicType, CommandError> {
    TopicType::from_code(code).ok_or(CommandError::ValueType { code })
}
