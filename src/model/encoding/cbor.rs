//! Identifiers, positions, paths and addresses in CBOR.

use minicbor::decode::Error as ReadError;
use minicbor::encode::{Error as WriteError, Write};
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::id::{ClusterId, Index, Lineage, NodeId, Position, SessionId, StreamId, TopicId};
use crate::node::address::{NodeAddress, WebAddress};
use crate::node::name::NodeName;
use crate::topic::path::TopicPath;

macro_rules! as_u64 {
    ($($name:ident),+) => {
        $(
            impl<C> Encode<C> for $name {
                fn encode<W: Write>(
                    &self,
                    encoder: &mut Encoder<W>,
                    _: &mut C,
                ) -> Result<(), WriteError<W::Error>> {
                    encoder.u64(self.0)?.ok()
                }
            }

            impl<'b, C> Decode<'b, C> for $name {
                fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, ReadError> {
                    Ok(Self(decoder.u64()?))
                }
            }
        )+
    };
}

as_u64!(SessionId, TopicId, NodeId, ClusterId, Lineage, StreamId, Index);

impl<C> Encode<C> for Position {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), WriteError<W::Error>> {
        encoder.array(2)?.u64(self.index.0)?.u32(self.ordinal)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Position {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, ReadError> {
        let at = decoder.position();
        if decoder.array()? != Some(2) {
            return Err(ReadError::message("a position is [index, ordinal]").at(at));
        }
        Ok(Self { index: Index(decoder.u64()?), ordinal: decoder.u32()? })
    }
}

macro_rules! as_text {
    ($($name:ident),+) => {
        $(
            impl<C> Encode<C> for $name {
                fn encode<W: Write>(
                    &self,
                    encoder: &mut Encoder<W>,
                    _: &mut C,
                ) -> Result<(), WriteError<W::Error>> {
                    encoder.str(self.as_str())?.ok()
                }
            }

            impl<'b, C> Decode<'b, C> for $name {
                fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, ReadError> {
                    let at = decoder.position();
                    Self::parse(decoder.str()?).map_err(|error| ReadError::message(error).at(at))
                }
            }
        )+
    };
}

as_text!(TopicPath, NodeName, NodeAddress, WebAddress);
