//! Per-address limits of an endpoint: its unauthenticated connections, and a penalty score. Pure.
//!
//! Only peers get a penalty score. Thousands of clients may share an address with a faulty one, so their faults never
//! count against it.
//!
//! Faults count only after the address has been validated, so that an attacker cannot get another
//! address blocked by forging it. An address with too many faults is refused at its first packet, and gets new
//! connections only at the rate at which its score decays.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};

/// Penalty score at which an address is refused, and its decay per second.
pub(crate) const PENALTY: Quota = Quota { count: 64, per_s: 8 };
/// Limit of refusals that are answered in a second; other attempts get no answer, as each one would cost
/// as much as the refusal saves.
const REFUSALS_LOGGED_PER_S: u32 = 256;

/// Number of unauthenticated connections, of all addresses together, from which on each address is
/// limited to [`CROWDED_PER_ADDRESS_MAX`]: otherwise some hundred silent addresses could take all
/// connections of the endpoint.
const CROWD: usize = 1_024;
/// Limit of unauthenticated connections of one address while there is a crowd.
const CROWDED_PER_ADDRESS_MAX: usize = 8;

/// TCP connections that count as one QUIC connection.
const QUIC_WEIGHT: usize = 4;

/// Each carrier may always have one part in so many of an address's limit, so that a flood on one keeps nobody off the other.
const CARRIER_DIVISOR: usize = 8;

const SECOND: Duration = Duration::from_secs(1);

/// What carries a connection. The limits are given in QUIC connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Carrier {
    Quic,
    /// It counts as a quarter, because the node buffers a quarter as much for it before its login.
    Tcp,
}

impl Carrier {
    fn weight(self) -> usize {
        match self {
            Self::Quic => QUIC_WEIGHT,
            Self::Tcp => 1,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Weights {
    quic: usize,
    tcp: usize,
}

impl Weights {
    fn of(&mut self, carrier: Carrier) -> &mut usize {
        match carrier {
            Carrier::Quic => &mut self.quic,
            Carrier::Tcp => &mut self.tcp,
        }
    }

    fn sum(self) -> usize {
        self.quic + self.tcp
    }
}

/// Whether an address may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressState {
    /// It may open another connection.
    Allowed,
    /// It has as many unauthenticated connections as allowed.
    AtLimit,
    /// Its penalty score is too high.
    Blocked,
}

/// The state of all addresses.
#[derive(Debug)]
pub(super) struct AddressLimits {
    per_address_max: usize,
    /// The weight of the unauthenticated connections by address and carrier; no address has none.
    open: HashMap<IpAddr, Weights>,
    /// Their sum.
    open_total: usize,
    faults: AddressRateLimiters,
    /// Start of the current second, and the number of refusals answered in it.
    refusals_logged: Option<(Instant, u32)>,
}

impl AddressLimits {
    /// An endpoint without connections.
    pub(super) fn new(per_address_max: usize) -> Self {
        Self {
            per_address_max,
            open: HashMap::default(),
            open_total: 0,
            faults: AddressRateLimiters::new(PENALTY),
            refusals_logged: None,
        }
    }

    /// The current state of an address for a new connection.
    pub(super) fn address_state(
        &self,
        network: IpAddr,
        carrier: Carrier,
        now: Instant,
    ) -> AddressState {
        let faults = self.faults.used(network, now);
        let mut weights = self.open.get(&network).copied().unwrap_or_default();
        let [open, own] = [weights.sum(), *weights.of(carrier)].map(|it| it / QUIC_WEIGHT);
        // Where there were faults, unauthenticated connections count as faults too: otherwise any number
        // of simultaneous ones would pass for each point of decay.
        if faults > 0.0 && faults + open as f64 > f64::from(PENALTY.count) - 1.0 {
            AddressState::Blocked
        } else if open >= self.open_max() && own >= self.open_max() / CARRIER_DIVISOR {
            AddressState::AtLimit
        } else {
            AddressState::Allowed
        }
    }

    /// Whether an address has half of the unauthenticated connections that it may have, or as many as there are free files.
    pub(super) fn is_half_full(&self, network: IpAddr, free_files: usize) -> bool {
        (self.open.get(&network).map(|weights| weights.sum()))
            .is_some_and(|open| 2 * open / QUIC_WEIGHT >= self.open_max() || open >= free_files)
    }

    /// The unauthenticated connections of all addresses, in QUIC connections.
    pub(super) fn open_count(&self) -> usize {
        self.open_total / QUIC_WEIGHT
    }

    fn open_max(&self) -> usize {
        match self.open_count() < CROWD {
            true => self.per_address_max,
            false => self.per_address_max.min(CROWDED_PER_ADDRESS_MAX),
        }
    }

    /// Whether a refusal is answered.
    pub(super) fn may_log_refusal(&mut self, now: Instant) -> bool {
        let (since, refusals_logged) =
            self.refusals_logged.filter(|(since, _)| now < *since + SECOND).unwrap_or((now, 0));
        self.refusals_logged = Some((since, refusals_logged.saturating_add(1)));
        refusals_logged < REFUSALS_LOGGED_PER_S
    }

    /// A connection of this address was opened.
    pub(super) fn opened(&mut self, network: IpAddr, carrier: Carrier) {
        *self.open.entry(network).or_default().of(carrier) += carrier.weight();
        self.open_total += carrier.weight();
    }

    /// A connection of this address was authenticated, or closed.
    pub(super) fn mark_authenticated(&mut self, network: IpAddr, carrier: Carrier) {
        if let Some(weights) = self.open.get_mut(&network) {
            let open = weights.of(carrier);
            *open = open.saturating_sub(carrier.weight());
            self.open_total = self.open_total.saturating_sub(carrier.weight());
            if weights.sum() == 0 {
                self.open.remove(&network);
            }
        }
    }

    /// A peer at this address broke the rules.
    pub(super) fn penalize(&mut self, network: IpAddr, now: Instant) {
        self.faults.record_up_to_burst(network, now);
    }
}

/// The network that limits apply to: an IPv4 address, or an IPv6 /64 network.
pub(super) fn network_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;
    use quorate_runtime::rate_limit::ADDRESSES_MAX;

    fn network(address: &str) -> IpAddr {
        network_of(SocketAddr::new(address.parse().unwrap(), 1))
    }

    #[test]
    fn addresses_that_one_host_can_have_many_of_are_one() {
        assert_eq!(network("2001:db8:1:2:3:4:5:6"), network("2001:db8:1:2::9"));
        assert_ne!(network("2001:db8:1:2::9"), network("2001:db8:1:3::9"));
        assert_eq!(network("::ffff:10.0.0.1"), network("10.0.0.1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
    }

    #[test]
    fn an_address_is_crowded_until_one_of_it_is_introduced_or_gone() {
        let now = Clock::system().now();
        let (here, there) = (network("10.0.0.1"), network("10.0.0.2"));
        let mut address_limits = AddressLimits::new(2);
        address_limits.opened(here, Carrier::Quic);
        assert_eq!(address_limits.address_state(here, Carrier::Quic, now), AddressState::Allowed);
        address_limits.opened(here, Carrier::Quic);
        assert_eq!(address_limits.address_state(here, Carrier::Quic, now), AddressState::AtLimit);
        assert_eq!(address_limits.address_state(there, Carrier::Quic, now), AddressState::Allowed);
        address_limits.mark_authenticated(here, Carrier::Quic);
        assert_eq!(address_limits.address_state(here, Carrier::Quic, now), AddressState::Allowed);
        address_limits.mark_authenticated(here, Carrier::Quic);
        assert!(address_limits.open.is_empty());
    }

    #[test]
    fn a_flood_on_one_carrier_leaves_slots_to_the_other() {
        let (now, here) = (Clock::system().now(), network("10.0.0.1"));
        let fill = |carriers: [Carrier; 2]| {
            let mut limits = AddressLimits::new(128);
            carriers.map(|carrier| {
                let mut count = 0;
                while limits.address_state(here, carrier, now) == AddressState::Allowed {
                    limits.opened(here, carrier);
                    count += 1;
                }
                count
            })
        };
        assert_eq!(fill([Carrier::Tcp, Carrier::Quic]), [512, 16]);
        assert_eq!(fill([Carrier::Quic, Carrier::Tcp]), [128, 64]);
    }

    #[test]
    fn many_silent_addresses_leave_room_for_others() {
        let now = Clock::system().now();
        let address = |number: u32| IpAddr::V4(number.into());
        let mut address_limits = AddressLimits::new(128);
        let mut come = |number| {
            let is_let_in = address_limits.address_state(address(number), Carrier::Quic, now)
                == AddressState::Allowed;
            if is_let_in {
                address_limits.opened(address(number), Carrier::Quic);
            }
            is_let_in
        };
        let of_many = (0..100).flat_map(|number| std::iter::repeat_n(number, 1_000));
        let taken = of_many.filter(|number| come(*number)).count();
        assert_eq!(taken, CROWD + (100 - CROWD / 128) * CROWDED_PER_ADDRESS_MAX);
        assert!(come(100));
        for number in 0..100 {
            while address_limits.open.contains_key(&address(number)) {
                address_limits.mark_authenticated(address(number), Carrier::Quic);
            }
        }
        assert_eq!(address_limits.open_total, QUIC_WEIGHT);
    }

    #[test]
    fn faults_block_an_address_until_they_decay() {
        let now = Clock::system().now();
        let (here, there) = (network("10.0.0.1"), network("10.0.0.2"));
        let mut address_limits = AddressLimits::new(2);
        for _ in 0..PENALTY.count {
            assert_eq!(
                address_limits.address_state(here, Carrier::Quic, now),
                AddressState::Allowed
            );
            address_limits.penalize(here, now);
        }
        assert_eq!(address_limits.address_state(here, Carrier::Quic, now), AddressState::Blocked);
        assert_eq!(address_limits.address_state(there, Carrier::Quic, now), AddressState::Allowed);
        let later = |ms| now + Duration::from_millis(ms);
        assert_eq!(
            address_limits.address_state(here, Carrier::Quic, later(10)),
            AddressState::Blocked
        );
        // The score has decayed by one, and one more may try.
        assert_eq!(
            address_limits.address_state(here, Carrier::Quic, later(130)),
            AddressState::Allowed
        );
        address_limits.opened(here, Carrier::Quic);
        assert_eq!(
            address_limits.address_state(here, Carrier::Quic, later(130)),
            AddressState::Blocked
        );
        address_limits.mark_authenticated(here, Carrier::Quic);
        assert_eq!(
            address_limits.address_state(here, Carrier::Quic, later(130)),
            AddressState::Allowed
        );
        address_limits.penalize(here, later(130));
        assert_eq!(
            address_limits.address_state(here, Carrier::Quic, later(130)),
            AddressState::Blocked
        );
        // The score is limited, so its decay takes no longer after more faults.
        for _ in 0..10_000 {
            address_limits.penalize(here, now);
        }
        let all_ms = u64::from(PENALTY.count) * 1_000 / u64::from(PENALTY.per_s);
        assert_eq!(address_limits.faults.used(here, later(all_ms)), 0.0);
    }

    #[test]
    fn refusals_are_answered_at_a_limited_rate() {
        let now = Clock::system().now();
        let mut address_limits = AddressLimits::new(2);
        let refusals_logged =
            (0..2 * REFUSALS_LOGGED_PER_S).filter(|_| address_limits.may_log_refusal(now)).count();
        assert_eq!(refusals_logged, REFUSALS_LOGGED_PER_S as usize);
        assert!(!address_limits.may_log_refusal(now + Duration::from_millis(999)));
        assert!(address_limits.may_log_refusal(now + SECOND));
    }

    #[test]
    fn the_faults_of_so_many_addresses_are_remembered() {
        let now = Clock::system().now();
        let mut address_limits = AddressLimits::new(2);
        let address = |number: u32| IpAddr::V4(number.into());
        for number in 0..2 * ADDRESSES_MAX as u32 {
            address_limits.penalize(address(number), now);
        }
        assert_eq!(address_limits.faults.key_count(), ADDRESSES_MAX);
        // Addresses whose score has decayed make room.
        let later = now + Duration::from_secs(60);
        address_limits.penalize(address(u32::MAX), later);
        assert_eq!(address_limits.faults.key_count(), 1);
    }
}
