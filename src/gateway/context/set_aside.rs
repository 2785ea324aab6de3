//! Sets a part of the memory for connections aside for addresses, whose users are not known yet.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::GatewayContext;
use super::admission::Admission;
use quorate_domain::limits::{ClientClass, FairShare};
use quorate_runtime::memory::{Holder, Share};

/// No credentials are needed, so all addresses together get at most one part in so many of the memory for connections.
const DIVISOR: u64 = 4;

/// Memory of one connection, which is returned when this is dropped.
#[derive(Debug)]
pub struct SetAside {
    admission: Arc<Admission>,
    bytes: u64,
    _share: Share,
}

impl SetAside {
    /// `None` if the address has had its share, or connections need the memory.
    #[must_use]
    pub fn take(context: &GatewayContext, address: IpAddr, bytes: u64) -> Option<Self> {
        let (admission, class) = (&context.admission, ClientClass::EndUser);
        let capacity = admission.capacity(class, context.present_state_bytes());
        if admission.bytes() + bytes > capacity {
            return None;
        }
        let pool =
            FairShare::within((capacity + admission.aside_bytes()) / DIVISOR).with_unit(bytes);
        let holder = Holder { class, principal: address.to_string().into() };
        let share = context.permits.set_aside.take(pool, &holder, bytes)?;
        admission.aside_bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(Self { admission: Arc::clone(admission), bytes, _share: share })
    }
}

impl Drop for SetAside {
    fn drop(&mut self) {
        self.admission.aside_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
