//! The steps of a transaction. The node checks their paths, specifications and values.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use crate::topic::{ConstraintNode, WireAddition, WireSpecification, WireValue};
use quorate_model::limits;

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(deny_unknown_fields))]
#[cbor(map)]
pub struct WireStep {
    /// The path of the topic. A path may occur only once in a transaction.
    #[n(0)]
    pub path: String,
    /// The condition on the state before the transaction, in prefix order. An empty list is always satisfied.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, { limits::CONSTRAINT_NODES_MAX }>")]
    #[cfg_attr(feature = "server", serde(default))]
    pub constraint: Vec<ConstraintNode>,
    /// What the step does with the topic.
    #[n(2)]
    pub action: WireAction,
}

/// What a step does with its topic.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum WireAction {
    /// Checks the constraint, and changes nothing.
    #[n(0)]
    Check,
    /// Publishes a value, even if the topic has it already.
    #[n(1)]
    #[cbor(map)]
    Set {
        /// The specification with which the topic is added if it is missing. If it has properties, an existing topic
        /// must have the same.
        #[n(0)]
        specification: Option<WireSpecification>,
        /// The new value.
        #[n(1)]
        value: WireValue,
        /// Adds the topic if it is missing. Unlike `specification`, it requires nothing of an existing topic.
        #[n(2)]
        add: Option<WireAddition>,
    },
    /// Removes the topic if it exists. The topics below it stay.
    #[n(2)]
    Remove,
    /// Sends a message to the subscribers of the path. It needs no topic, and is not stored.
    #[n(3)]
    #[cbor(map)]
    Publish {
        /// The message.
        #[n(0)]
        value: WireValue,
        /// Named texts that subscribers receive with the value.
        #[cbor(n(1), default, decode_with = "cbor::texts::<_, { limits::HEADERS_BYTES_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        headers: BTreeMap<String, String>,
    },
    /// Finishes a job of a work queue. The path of the step is the receipt.
    #[n(4)]
    Done,
}
