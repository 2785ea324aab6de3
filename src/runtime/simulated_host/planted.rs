//! Faults that a simulation puts into the server, to show that its oracles find them.

/// A fault in sessions with receipts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlantedFault {
    /// The log does not learn the identifier of a received message with QoS 2.
    ForgetsReceived,
    /// A new connection does not take over the messages with QoS 2 that are in flight.
    ForgetsSent,
    /// Receipts count messages that were sent, and not acknowledged.
    RecordsUnacknowledged,
    /// A session keeps the will that was published when another connection took it over.
    KeepsPublishedWill,
    /// Each member of a group takes each message.
    IgnoresDealing,
    /// The queue advances without the messages that sessions wait for.
    QueuesNothing,
}

#[cfg(feature = "simulation")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<PlantedFault>> = const { std::cell::Cell::new(None) };
}

/// Sets the fault of all nodes that run on this thread.
#[cfg(feature = "simulation")]
pub fn plant(fault: Option<PlantedFault>) {
    PLANTED.set(fault);
}

/// Constantly false without the feature `simulation`.
#[cfg(feature = "server")]
pub fn is_planted(fault: PlantedFault) -> bool {
    #[cfg(feature = "simulation")]
    let planted = PLANTED.get();
    #[cfg(not(feature = "simulation"))]
    let planted = None;
    planted == Some(fault)
}
