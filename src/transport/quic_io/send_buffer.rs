//! Waiting for room in the send buffer of a socket that is registered with the runtime for reading only.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::net::UdpSocket;

/// The pause before the next send if the system refuses a second descriptor.
const RETRY_AFTER: Duration = Duration::from_millis(1);

/// Whether the buffer is full. A wrong "no" is harmless, because the next send fails and marks it again.
#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    is_full: AtomicBool,
    /// A second descriptor of the socket, registered for writing. All waiting connections share it, and it is closed as
    /// soon as there is room.
    watcher: Mutex<Option<Arc<UdpSocket>>>,
}

impl SendBuffer {
    pub(super) fn mark_full(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Waits until a send is worth trying. It cannot fail, since an error would end the connection.
    pub(super) async fn room(&self, socket: BorrowedFd<'_>) {
        if let Ok(watcher) = self.watch(socket) {
            // Fails if the runtime of the first waiter has ended; the next wait registers anew.
            let _ = watcher.writable().await;
            // It stays ready for ever, so it must not serve another wait.
            self.watcher().take_if(|current| Arc::ptr_eq(current, &watcher));
        } else {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        self.is_full.store(false, Ordering::Relaxed);
    }

    fn watch(&self, socket: BorrowedFd<'_>) -> io::Result<Arc<UdpSocket>> {
        let mut current = self.watcher();
        if let Some(watcher) = &*current {
            return Ok(Arc::clone(watcher));
        }
        let watcher = Arc::new(UdpSocket::from_std(socket.try_clone_to_owned()?.into())?);
        *current = Some(Arc::clone(&watcher));
        Ok(watcher)
    }

    fn watcher(&self) -> MutexGuard<'_, Option<Arc<UdpSocket>>> {
        self.watcher.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixDatagram;
    use std::pin::pin;

    use futures::future::join_all;
    use tokio::time::timeout;

    use super::*;

    /// UDP on the loopback interface never fills a send buffer, so this uses a Unix socket.
    #[tokio::test]
    async fn all_waiters_share_one_descriptor_and_are_woken_when_there_is_room() {
        let (sender, receiver) = UnixDatagram::pair().unwrap();
        sender.set_nonblocking(true).unwrap();
        receiver.set_nonblocking(true).unwrap();
        let buffer = SendBuffer::default();
        for _ in 0..2 {
            while sender.send(&[0; 1_024]).is_ok() {}
            buffer.mark_full();
            let mut waiters = pin!(join_all((0..3).map(|_| buffer.room(sender.as_fd()))));
            assert!(timeout(Duration::from_millis(20), &mut waiters).await.is_err());
            assert_eq!(buffer.watcher().as_ref().map(Arc::strong_count), Some(1 + 3));
            while receiver.recv(&mut [0; 1_024]).is_ok() {}
            timeout(Duration::from_secs(20), waiters).await.unwrap();
            assert!(!buffer.is_full() && buffer.watcher().is_none());
        }
    }
}
