//! Measures and limits the memory that Linux keeps for TCP sockets. `sock_diag(7)` describes the messages.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _};
use std::time::Duration;

use rustix::net::{
    AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType, ipproto,
    netlink, sockopt,
};

use super::SocketUsage;

/// Setting the size of a buffer stops the kernel's tuning. This option of Linux 5.14 stops or resumes it at any size.
const SO_BUF_LOCK: i32 = 72;
const SOCK_RCVBUF_LOCK: u64 = 2;
/// The position of `tcpi_min_rtt` in a `tcp_info`.
const MIN_RTT_AT: usize = 148;
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST` and `NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const INET_DIAG_SKMEMINFO: u16 = 7;
/// All states except `SYN_RECV`, `TIME_WAIT`, `LISTEN` and `NEW_SYN_RECV`, which have no buffers.
const STATES: u32 = !(1 << 3 | 1 << 6 | 1 << 10 | 1 << 12);
/// `ESTABLISHED` and `CLOSE_WAIT`, the states of a socket that the node has not closed.
const OPEN_STATES: [u8; 2] = [1, 8];
/// The positions of the state, the local address, the cookie, the inode and the attributes in an `inet_diag_msg`.
const STATE_AT: usize = 1;
const ADDRESS_AT: usize = 8;
const COOKIE_AT: usize = 44;
const INODE_AT: usize = 68;
const ATTRIBUTES_AT: usize = 72;
/// The kernel sends no larger datagram.
const DATAGRAM_BYTES: usize = 32 * 1024;

/// The number by which [`socket_usage`] names a socket. The kernel never reuses it.
pub fn socket_cookie(socket: impl AsFd) -> Option<u64> {
    sockopt::socket_cookie(socket).ok()
}

/// The input that waits to be read.
pub fn unread_bytes(socket: impl AsFd) -> u64 {
    rustix::io::ioctl_fionread(socket).unwrap_or(0)
}

/// Copies the beginning of the unread input into `buffer` without taking it.
pub fn peek_socket(socket: impl AsFd, buffer: &mut [u8]) -> &[u8] {
    let peeked = rustix::net::recv(socket, &mut *buffer, RecvFlags::PEEK | RecvFlags::DONTWAIT);
    buffer.get(..peeked.map_or(0, |(length, _)| length)).unwrap_or_default()
}

/// Fixes the size of a receive buffer, which includes the kernel's overhead, and the largest window that the peer is offered.
///
/// # Errors
/// If the system refuses.
pub fn fix_receive_buffer(socket: impl AsFd, bytes: u64, window_bytes: u64) -> io::Result<()> {
    // The kernel doubles the size.
    set_option(&socket, uapi::c::SOL_SOCKET, uapi::c::SO_RCVBUF, bytes / 2)?;
    set_option(&socket, uapi::c::IPPROTO_TCP, uapi::c::TCP_WINDOW_CLAMP, window_bytes)
}

/// Sets whether the kernel may grow a receive buffer, which it does only as fast as the input is read.
///
/// # Errors
/// Before Linux 5.14.
pub fn tune_receive_buffer(socket: impl AsFd, is_tuned: bool) -> io::Result<()> {
    let locks = if is_tuned { 0 } else { SOCK_RCVBUF_LOCK };
    set_option(&socket, uapi::c::SOL_SOCKET, SO_BUF_LOCK, locks)
}

/// The shortest round trip that a connection has seen.
pub fn round_trip(socket: impl AsFd) -> Option<Duration> {
    let (fd, mut info) = (socket.as_fd().as_raw_fd(), [0_u8; MIN_RTT_AT + 4]);
    uapi::getsockopt(fd, uapi::c::IPPROTO_TCP, uapi::c::TCP_INFO, &mut info[..]).ok()?;
    let micros = field(&info, MIN_RTT_AT).map(u32::from_ne_bytes).filter(|it| *it != u32::MAX)?;
    Some(Duration::from_micros(micros.into()))
}

fn set_option(socket: &impl AsFd, level: i32, name: i32, value: u64) -> io::Result<()> {
    let value = i32::try_from(value).unwrap_or(i32::MAX);
    Ok(uapi::setsockopt(socket.as_fd().as_raw_fd(), level, name, &value)?)
}

/// Resets a connection and frees its buffers, but keeps the file open.
///
/// # Errors
/// If the system refuses.
pub fn reset_socket(socket: impl AsFd) -> io::Result<()> {
    Ok(rustix::net::connect_unspec(socket)?)
}

/// Writes bytes to which the kernel appends no later write. It would append up to 64 KiB despite `TCP_NOTSENT_LOWAT`.
///
/// # Errors
/// As any write.
pub fn send_piece(socket: impl AsFd, piece: &[IoSlice<'_>]) -> io::Result<usize> {
    let flags = SendFlags::EOR | SendFlags::NOSIGNAL;
    Ok(rustix::net::sendmsg(socket, piece, &mut SendAncillaryBuffer::default(), flags)?)
}

/// The memory of all TCP sockets of the machine, which is much cheaper to read than [`socket_usage`].
#[must_use]
pub fn machine_socket_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/net/sockstat").ok()?;
    let line = text.lines().find(|line| line.starts_with("TCP:"))?;
    let pages: u64 = line.split_once(" mem ")?.1.split(' ').next()?.parse().ok()?;
    pages.checked_mul(rustix::param::page_size() as u64)
}

/// The most connections that can wait to be accepted by one listener.
#[must_use]
pub fn backlog_max() -> Option<usize> {
    std::fs::read_to_string("/proc/sys/net/core/somaxconn").ok()?.trim().parse().ok()
}

/// Lists the connections of a listener, including its backlog and the closed ones whose output the kernel still keeps.
///
/// # Errors
/// If the kernel lacks the interface, or a sandbox forbids it.
pub fn socket_usage(listener: SocketAddr, mut each: impl FnMut(SocketUsage)) -> io::Result<()> {
    let kernel = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    rustix::net::send(&kernel, &request(listener), SendFlags::empty())?;
    let mut datagram = vec![0; DATAGRAM_BYTES];
    loop {
        // The kernel has the next part ready before each read, so a sandbox that never answers causes an error.
        let (length, _) = rustix::net::recv(&kernel, &mut datagram[..], RecvFlags::DONTWAIT)?;
        let mut rest = datagram.get(..length).unwrap_or_default();
        while let Some((kind, body)) = take_message(&mut rest) {
            if kind == NLMSG_DONE || kind == NLMSG_ERROR {
                return match field(body, 0).map_or(0, i32::from_ne_bytes) {
                    0 => Ok(()),
                    code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                };
            }
            usage_in(body, listener.ip()).into_iter().for_each(&mut each);
        }
    }
}

fn request(listener: SocketAddr) -> Vec<u8> {
    let family = if listener.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (family, protocol) = (family.as_raw() as u8, ipproto::TCP.as_raw().get() as u8);
    let mut request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &DUMP.to_ne_bytes(),
        &[0; 8],
        &[family, protocol, 1 << (INET_DIAG_SKMEMINFO - 1), 0],
        &STATES.to_ne_bytes(),
        &listener.port().to_be_bytes(),
    ]
    .concat();
    request.resize(REQUEST_BYTES as usize, 0);
    request
}

fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<[u8; BYTES]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn take_message<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
    let message = (u16::from_ne_bytes(field(rest, 4)?), rest.get(HEADER_BYTES..length)?);
    *rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(message)
}

fn attribute(mut rest: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(rest, 0)?));
        let value = rest.get(4..length)?;
        if u16::from_ne_bytes(field(rest, 2)?) == kind {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

/// `None` for a socket of another listener that has the same port.
fn usage_in(message: &[u8], listener: IpAddr) -> Option<SocketUsage> {
    let local = match listener {
        IpAddr::V4(_) => IpAddr::from(field::<4>(message, ADDRESS_AT)?),
        IpAddr::V6(_) => IpAddr::from(field::<16>(message, ADDRESS_AT)?),
    };
    if !listener.is_unspecified() && local != listener {
        return None;
    }
    let word = |bytes, at| field(bytes, at).map(u32::from_ne_bytes).map(u64::from);
    let memory = attribute(message.get(ATTRIBUTES_AT..)?, INET_DIAG_SKMEMINFO)?;
    // The array begins with rmem_alloc, rcvbuf, wmem_alloc, sndbuf, fwd_alloc and wmem_queued.
    Some(SocketUsage {
        cookie: word(message, COOKIE_AT)? | word(message, COOKIE_AT + 4)? << 32,
        input_bytes: word(memory, 0)?,
        output_bytes: word(memory, 20)?,
        is_in_backlog: word(message, INODE_AT)? == 0
            && OPEN_STATES.contains(message.get(STATE_AT)?),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn listed(listener: SocketAddr) -> Vec<SocketUsage> {
        let mut sockets = Vec::new();
        socket_usage(listener, |usage| sockets.push(usage)).unwrap();
        sockets
    }

    #[test]
    fn unread_input_and_the_output_of_a_closed_socket_are_listed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        client.write_all(&[0; 20_000]).unwrap();
        while !listed(address).iter().any(|it| it.is_in_backlog) {}
        let (mut served, _) = listener.accept().unwrap();
        served.peek(&mut [0]).unwrap();
        let [usage] = listed(address)[..] else { panic!("not one socket") };
        assert_eq!((Some(usage.cookie), usage.output_bytes), (socket_cookie(&served), 0));
        assert!((20_000..40_000).contains(&usage.input_bytes), "{usage:?}");
        assert!(listed(SocketAddr::new([127, 0, 0, 2].into(), address.port())).is_empty());
        assert_eq!((usage.is_in_backlog, unread_bytes(&served)), (false, 20_000));
        assert!(round_trip(&served).is_some_and(|it| !it.is_zero() && it.as_secs() == 0));
        assert!(machine_socket_bytes().is_some() && backlog_max().is_some());

        io::Read::read_exact(&mut served, &mut [0; 20_000]).unwrap();
        served.set_nonblocking(true).unwrap();
        while served.write(&[0; 65_536]).is_ok() {}
        drop(served);
        let closed = listed(address)[0];
        assert!(closed.output_bytes > 20_000 && !closed.is_in_backlog, "{closed:?}");
    }
}
