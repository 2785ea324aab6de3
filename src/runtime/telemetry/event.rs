//! Codes of lifecycle events: the field `event` of a log line.
//!
//! A code means the same in every version and is never reused. All are defined in this file, from which
//! `docs/reference/messages.md` is generated.
//!
//! 0xx process, 1xx storage, 2xx consensus and cluster, 3xx peers and network, 4xx clients and
//! sessions, 5xx security.

/// A code with its description for the manual.
#[derive(Debug)]
pub struct Description {
    /// The code, such as `Q-305`.
    pub code: &'static str,
    /// What has happened.
    pub meaning: &'static str,
    /// What the operator should do, as Markdown.
    pub remedy: &'static str,
}

macro_rules! events {
    ($(
        $(#[doc = $doc:literal])+
        $(#[remedy = $remedy:literal])?
        $name:ident = $code:literal;
    )+) => {
        $($(#[doc = $doc])+ pub const $name: &str = $code;)+

        /// Every code, in the order of this file.
        pub const ALL: &[Description] = &[$(
            Description { code: $code, meaning: concat!($($doc),+), remedy: concat!($($remedy)?) }
        ),+];
    };
}

events! {
    /// The node process started.
    #[remedy = "Nothing."]
    NODE_STARTED = "Q-001";
    /// The node's status changed, for example from `starting` to `joining`.
    #[remedy = "Nothing. If the node stays in `starting` or `joining`, Q-230 says what it is waiting for."]
    STATE_CHANGED = "Q-002";
    /// The node is shutting down.
    #[remedy = "Nothing."]
    NODE_STOPPING = "Q-003";
    /// The node shut down cleanly.
    #[remedy = "Nothing."]
    NODE_STOPPED = "Q-004";
    /// The node is serving clients. The fields list its addresses.
    #[remedy = "Nothing."]
    NODE_SERVES = "Q-005";
    /// A task or thread panicked. The node exits with code 70.
    #[remedy = "This is a bug. Report it with the log lines. You can start the node again."]
    TASK_PANICKED = "Q-010";
    /// A task did not finish in time during shutdown and was aborted.
    #[remedy = "Nothing. If it happens at every shutdown, report it as a bug."]
    TASK_ABORTED = "Q-011";
    /// A setting is valid but not recommended.
    #[remedy = "Read the message, and either change the setting or accept the consequence that it describes."]
    SETTING_DOUBTFUL = "Q-020";
    /// The node generated a password and printed it.
    #[remedy = "Save the password, because it is not shown again."]
    PASSWORD_GENERATED = "Q-021";
    /// `pid` or `ports.json` could not be written, even after waiting for disk space.
    #[remedy = "Check the permissions of the data directory. The node keeps running without these files."]
    NOTE_NOT_WRITTEN = "Q-022";
    /// Log lines could not be written and are lost.
    #[remedy = "Check the destination of standard error: its disk may be full, or the process that reads it may have \
        exited or stalled. The node itself is not affected."]
    LOG_LINES_LOST = "Q-023";
    /// One event was logged too often, so most of its lines were suppressed.
    #[remedy = "A node writes at most 100 lines of one kind in 10 s, and suppresses the rest. The field `of` gives the \
        code or name of the suppressed lines, and `left_out` gives their number. To see what happened, read the \
        earlier lines with that code or name."]
    LOG_LINES_LEFT_OUT = "Q-024";
    /// The node received SIGHUP and is checking its certificate files.
    #[remedy = "Nothing. SIGHUP does not reload other settings, which are read only at startup."]
    HANGUP = "Q-026";
    /// The node was drained. It no longer serves clients, but continues to replicate and vote.
    #[remedy = "Carry out your maintenance, and then restart the node."]
    NODE_DRAINED = "Q-027";
    /// Someone ran `quorate node password` to change a password. The change succeeded unless the line has a `refusal` field.
    #[remedy = "If none of your operators ran this command, find out who can log in to this machine as root or as the \
        node's user."]
    PASSWORD_REQUESTED = "Q-028";
    /// The socket for `quorate node password` could not be opened; the node runs without it.
    #[remedy = "Run that command on another node, or allow Unix sockets and restart this node."]
    PASSWORD_SOCKET_FAILED = "Q-029";
    /// Trace spans were dropped.
    #[remedy = "If the line has an `error` field, check the OpenTelemetry collector that the setting `telemetry.otlp` \
        points to. Otherwise, the node is producing more spans than it can export, so [trace](docs/operate/observability.md#traces) \
        fewer commands."]
    SPANS_LOST = "Q-040";

    /// The node opened its log. The fields describe the log's contents.
    #[remedy = "Nothing."]
    LOG_OPENED = "Q-100";
    /// The last write to the log had reached the disk only in part (a torn write), and has been truncated.
    #[remedy = "Nothing, if the machine has lost power or crashed: a write that this interrupts is not acknowledged. \
        Otherwise check the disk, because it has lost data. The remains of the write are in `log/torn`."]
    LOG_TAIL_CUT = "Q-101";
    /// A part of the log that had already been flushed to disk is damaged.
    #[remedy = "Check the disk. The field `segment` identifies the file. The node serves no clients until the log is \
        repaired. In a cluster, the node repairs the log automatically with entries from its peers. If you run only \
        one node, repair the log yourself. Start with `quorate log repair --dry-run DIR`, where `DIR` is the data \
        directory."]
    LOG_HOLE = "Q-102";
    /// A flush to disk (fsync) failed, so the node has stopped acknowledging writes.
    #[remedy = "The node exits with code 70. Check the disk before you start it again."]
    STORAGE_POISONED = "Q-103";
    /// The disk is full. Until there is space, a running node is read-only, and a starting node waits.
    #[remedy = "Free disk space. No data is lost. If Q-105 follows immediately, the node has already freed space by \
        shortening its log."]
    DISK_FULL = "Q-104";
    /// The disk has free space again.
    #[remedy = "Nothing."]
    DISK_RECOVERED = "Q-105";
    /// The index of the log was damaged or missing and is being rebuilt.
    #[remedy = "Check the disk if the line appears repeatedly. The node serves clients while it rebuilds the index, \
        which it uses to look up topic history. The same code also reports a rebuild of the \
        [outline](docs/internals/readers.md#past-events), the files used to replay past events. If the line mentions \
        the outline, the node serves no clients until the rebuild has finished."]
    INDEX_REBUILT = "Q-106";
    /// A snapshot was written.
    #[remedy = "Nothing."]
    SNAPSHOT_WRITTEN = "Q-107";
    /// A snapshot from a peer was installed.
    #[remedy = "Nothing."]
    SNAPSHOT_INSTALLED = "Q-108";
    /// Old log entries were deleted, because a snapshot covers them.
    #[remedy = "Nothing."]
    LOG_PURGED = "Q-109";

    /// A damaged snapshot was quarantined. The node uses an older snapshot or the log instead.
    #[remedy = "Check the disk, because it returned different data than was written. The damaged file is in \
        `snapshots/quarantine`."]
    SNAPSHOT_QUARANTINED = "Q-110";
    /// Old snapshots could not be removed.
    #[remedy = "Fix the cause that the error reports. The old snapshots use disk space until they can be removed."]
    SNAPSHOTS_NOT_PRUNED = "Q-111";
    /// The node has confirmed that its log is complete, but cannot record this on disk.
    #[remedy = "A node that may have lost log entries does not vote in elections until it has recorded on disk that \
        its log is complete. Fix the cause that the error reports. The node keeps retrying the write, and votes again \
        once the write succeeds."]
    DOUBTS_NOT_SETTLED = "Q-112";
    /// The index of the log cannot be read or written.
    #[remedy = "Fix the cause that the error reports. No data is lost, but topic history is unavailable until the \
        index works again. The same code also reports problems with the \
        [outline](docs/internals/readers.md#past-events), the files used to replay past events. If the line mentions \
        the outline, the only effect is that a replay needs more memory."]
    INDEX_TROUBLE = "Q-113";
    /// Damaged or missing log entries were restored from a peer.
    #[remedy = "Check the disk, because it has lost data. The damaged bytes are in `log/quarantine`."]
    LOG_REPAIRED = "Q-114";
    /// The node replaced its whole log with a snapshot from a peer.
    #[remedy = "Check the disk. The damaged log files are in `log/quarantine`. If a client resumes on this node and \
        needs events from before the snapshot, it receives a `reset` event and the current values instead."]
    LOG_REPLACED = "Q-115";
    /// Damaged or missing log entries cannot be restored yet, because no reachable peer has them.
    #[remedy = "Start the other nodes. The repair continues automatically as soon as a reachable node has the missing \
        entries."]
    REPAIR_WAITS = "Q-116";
    /// Quarantined files are using a large amount of disk space.
    #[remedy = "Check the disk, and move the quarantined files elsewhere. The node never reads or deletes them. They \
        are in these subdirectories of the data directory: `log/quarantine`, `snapshots/quarantine`, \
        `former-member-N` and `committed.FIRST-LAST.HISTORY`."]
    QUARANTINE_LARGE = "Q-117";
    /// A flush has been stalled for several seconds. The node is not ready until it completes.
    #[remedy = "Check the disk or volume, because it is not responding. The metric \
        `quorate_disk_flush_pending_seconds` shows how long the flush has been stalled."]
    FLUSH_STALLED = "Q-118";
    /// A stalled flush completed.
    #[remedy = "Nothing, if it happened only once. The node is ready again."]
    FLUSH_RETURNED = "Q-119";
    /// The process lacks file descriptors, memory or permissions to write its files.
    #[remedy = "The error names the file and the missing resource. Raise the limit for that resource, or correct the \
        permissions. Nothing is damaged. The node retries for 30 s, and then exits with code 70."]
    PROCESS_LACKS = "Q-120";
    /// The data directory was deleted, moved or replaced. The node exits with code 73.
    #[remedy = "Restore the data directory before you start the node again. If the directory is lost, [replace the \
        node](docs/operate/members.md#replace-a-node)."]
    DIRECTORY_GONE = "Q-121";
    /// This node detected that the cluster has lost committed entries.
    #[remedy = "Acknowledged writes have been lost. See [Committed entries were \
        lost](docs/operate/troubleshooting.md#committed-entries-were-lost-q-122)."]
    COMMITTED_LOST = "Q-122";
    /// Committed entries were lost, so the cluster has started a new lineage (a new history of the log).
    #[remedy = "Clients receive a `reset` event and all current values. The cluster closes the sessions whose writes \
        were lost. Those clients must open a new session and repeat the writes."]
    LINEAGE_BEGUN = "Q-123";
    /// The log and the snapshots were checked for corruption.
    #[remedy = "Nothing, if the field `damaged` is 0. Otherwise, check the disk. Q-102, Q-110 and Q-114 report what \
        was found and repaired."]
    SCRUBBED = "Q-124";
    /// A member is receiving a snapshot, so this node keeps the log entries that follow the snapshot.
    #[remedy = "Usually nothing. The member needs these entries to catch up after the transfer. This node keeps them \
        only up to the size in the field `bytes_max`. If the log grows by more than that during the transfer, the \
        member needs a new snapshot. If this happens repeatedly, reduce the write rate until the member has caught \
        up."]
    LOG_KEPT = "Q-125";
    /// The end of the log was damaged and has been truncated. It may have contained acknowledged writes.
    #[remedy = "Check the disk. The damaged bytes are in `log/quarantine`. A member of a cluster votes again when it \
        has caught up with a leader. If no leader is elected, start the missing members, or run \
        [`quorate log repair --accept-loss DIR`](docs/operate/data-directory.md#a-damaged-log-prevents-an-election)."]
    LOG_END_DAMAGED = "Q-126";
    /// The node's record of its peers cannot be read or written.
    #[remedy = "Check the disk. The record holds each peer's address and how far that peer's log had advanced. Without \
        the record, the node can still find its peers through its seeds, but it may not notice if a peer starts from \
        an [outdated data directory](docs/operate/data-directory.md#how-an-outdated-data-directory-is-detected). Once \
        the node has connected to a peer, it can again detect an outdated directory on that peer."]
    PEERS_FORGOTTEN = "Q-130";
    /// The leader has brought the continuous backup up to date, after an election or after a failure.
    #[remedy = "Nothing. The field `entry` shows the last log entry in the backup. The leader uploads later entries \
        every `backup.interval`, and writes no log lines for these uploads."]
    BACKUP_RUNS = "Q-150";
    /// The continuous backup cannot upload. While the problem lasts, the line is repeated every five minutes.
    #[remedy = "Fix the cause in the field `error`. The node keeps trying, and writes are not affected. See \
        [QuorateBackupBehind](docs/monitoring.md#quoratebackupbehind)."]
    BACKUP_FAILS = "Q-151";
    /// A snapshot was uploaded to the backup store.
    #[remedy = "Nothing."]
    BACKUP_SNAPSHOT = "Q-152";
    /// The continuous backup has a gap, because log entries were purged before they were uploaded. The backup continues from a new snapshot.
    #[remedy = "You cannot restore to a point in time within the gap. To avoid a gap during future outages of the \
        backup store, keep the log for longer: raise `log.retain_bytes` and `log.retain_age`."]
    BACKUP_GAP = "Q-153";
    /// Expired snapshots and log entries were deleted from the backup store, according to `backup.retain`.
    #[remedy = "Nothing."]
    BACKUP_EXPIRED = "Q-154";
    /// A periodic snapshot cannot be uploaded to the backup store, or expired objects cannot be deleted.
    #[remedy = "Fix the cause in the field `error`, such as a missing permission to read or delete. Until then the \
        store keeps growing. If the error names a damaged snapshot, run `quorate backups verify`."]
    BACKUP_MAINTENANCE_FAILS = "Q-155";

    /// The cluster was bootstrapped.
    #[remedy = "Nothing."]
    CLUSTER_FOUNDED = "Q-200";
    /// The node agreed to join the new cluster that another node proposed.
    #[remedy = "Nothing. This is a normal step of bootstrapping, after which the node accepts no other proposal."]
    PLEDGE_GIVEN = "Q-201";
    /// The leader changed, or there is none.
    #[remedy = "Nothing. Frequent leader changes mean that the network or a machine cannot keep up."]
    LEADER_CHANGED = "Q-202";
    /// The node lost contact with the quorum.
    #[remedy = "Find out which peers are unreachable (Q-302, Q-305). The node resumes automatically when the quorum is \
        back."]
    QUORUM_LOST = "Q-203";
    /// The node has regained contact with the quorum.
    #[remedy = "Nothing."]
    QUORUM_REGAINED = "Q-204";
    /// The node belongs to another cluster.
    #[remedy = "Check the data directory and the seeds, because they belong to different clusters. The node exits with \
        code 78."]
    WRONG_CLUSTER = "Q-205";
    /// Nodes that applied the same log entries have different states (their state hashes differ).
    #[remedy = "Report this as a bug, with the log lines. If a node disagrees with the majority, it serves no clients \
        until the states match again. Restarting the node does not help. `/ready` says what the node is waiting for."]
    STATE_DIVERGED = "Q-206";
    /// A peer forwarded data that is not a batch of commands.
    #[remedy = "Report this as a bug. The peer resends the commands."]
    FORWARD_GARBLED = "Q-207";
    /// A snapshot offered by a peer was not accepted.
    #[remedy = "Nothing, if it happens only once. The transfer resumes where it was interrupted."]
    SNAPSHOT_REFUSED = "Q-208";
    /// The node announced to the cluster that it has started, and the cluster rejected the announcement.
    #[remedy = "Read the field `reason`. One rejection is expected after a restore from backup. Report any other \
        rejection as a bug, with the log lines."]
    START_REJECTED = "Q-209";
    /// The leader marked an unreachable node as lost. That node's sessions now count as disconnected.
    #[remedy = "Find out why that node is unreachable (Q-302, Q-305)."]
    NODE_LOST = "Q-210";
    /// The node can vote in leader elections again.
    #[remedy = "Nothing. The node had stopped voting because some of its data might have been lost. It has now \
        recovered."]
    VOTES_AGAIN = "Q-211";
    /// The node's state had diverged and was replaced with the majority's state.
    #[remedy = "Report the earlier Q-206 as a bug, with the log lines. The node is serving clients again."]
    STATE_RESYNCED = "Q-212";
    /// This node is transferring leadership, because it cannot currently act as the leader or another voter is preferred.
    #[remedy = "Read the field `reason`. For a full disk, see Q-104. For a diverged state, see Q-206."]
    HANDED_OVER = "Q-213";
    /// A node was added to the cluster as a member, and starts to receive the log.
    #[remedy = "Nothing. `quorate cluster status` shows when the node has become a voter."]
    MEMBER_ADDED = "Q-214";
    /// The leader applied one step of a membership change: a node started to receive the log, became a voter, or left.
    #[remedy = "Nothing."]
    MEMBERS_CHANGED = "Q-215";
    /// This node was removed from its cluster, or lost its log. It sets its files aside and rejoins as a new
    /// member.
    #[remedy = "The old files are in `former-member-N` in the data directory. Delete `former-member-N` once you no \
        longer need its contents."]
    MEMBER_SET_ASIDE = "Q-216";
    /// This node has lost its log or the record of its latest vote, and cannot repair the loss. It rejoins its cluster as a new member.
    #[remedy = "Check the disk, because it has lost data. The cluster itself has lost nothing. The field `node` gives \
        the member ID that this node had before the loss. The cluster removes the member with that ID, and sends this \
        node a full copy of the data."]
    MEMBER_UNPROVEN = "Q-217";
    /// The leader is removing a member that has been unreachable for too long (`cluster.dead_member_timeout`).
    #[remedy = "Start a replacement node. If the removed member comes back, it rejoins as a new member (Q-219)."]
    MEMBER_DEAD = "Q-218";
    /// This node was removed while it was unreachable. It restarts within the same process and rejoins as a new member.
    #[remedy = "Find out why the other nodes could not reach it (Q-302, Q-305)."]
    MEMBER_RETURNS = "Q-219";
    /// This replica is receiving the log from the member that `cluster.upstream` specifies.
    #[remedy = "Nothing."]
    FEED_BEGUN = "Q-220";
    /// This replica is receiving the log from the leader instead of the member that `cluster.upstream` specifies.
    #[remedy = "Nothing, if Q-220 follows. Otherwise, read the field `reason`, and check `cluster.upstream`."]
    FEED_ENDED = "Q-221";
    /// The node is waiting for something before it can continue. The line is repeated only if the reason changes.
    #[remedy = "Read the field `reason`, which says what is missing and what would end the wait. If the cluster has no \
        leader, the field also shows how long election votes are taking. `/ready` shows how long the node has been \
        waiting."]
    WAITING = "Q-230";
    /// The cluster has reached its memory limit (the state limit), and refuses changes that need more memory.
    #[remedy = "Remove topics, close sessions, or give every voter more memory. See [Memory](docs/operate/sizing.md#memory)."]
    STATE_FULL = "Q-240";
    /// The state is well below the cluster's limit again.
    #[remedy = "Nothing."]
    STATE_HAS_ROOM = "Q-241";
    /// This node does not have enough memory for the cluster's state limit.
    #[remedy = "This node is a replica. The cluster's limit is based only on the memory of the voters, so the state \
        can grow until this replica runs out of memory. Give the replica as much memory as the voters have. \
        Alternatively, lower the cluster's limit by reducing `limits.state_bytes` on any one voter."]
    STATE_LIMIT_TOO_HIGH = "Q-242";
    /// The clock of this machine differs from the voters' common time by 2 s or more.
    #[remedy = "Correct the machine's clock, and check its time synchronization (NTP). The field `offset_ms` is \
        positive if the clock is ahead. The node keeps serving, and uses the [common time](docs/operate/clocks.md) \
        meanwhile."]
    CLOCK_DIFFERS = "Q-250";
    /// The clock of this machine agrees with the voters' common time again.
    #[remedy = "Nothing."]
    CLOCK_AGREES = "Q-251";
    /// The clocks of the reachable voters disagree, and none of these voters knows the common time.
    #[remedy = "Correct the wrong clock, or start the missing voters. Until then, the node uses \
        [the earlier clock](docs/operate/clocks.md#what-the-voters-can-promise)."]
    TIME_GUESSED = "Q-252";

    /// The node opened a UDP socket. The fields show the buffer sizes that the kernel granted.
    #[remedy = "If the kernel granted smaller buffers than requested, raise `net.core.rmem_max` and \
        `net.core.wmem_max`."]
    SOCKET_BOUND = "Q-300";
    /// A peer is connected.
    #[remedy = "Nothing."]
    PEER_CONNECTED = "Q-301";
    /// The connection to a peer ended.
    #[remedy = "Nothing, if you stopped the peer. Otherwise, check that node."]
    PEER_DISCONNECTED = "Q-302";
    /// This node refused a peer, or a peer refused this node.
    #[remedy = "The field `reason` says whether a certificate, name, version or setting is wrong. Correct it."]
    PEER_REFUSED = "Q-303";
    /// Another process uses this node's name.
    #[remedy = "Rename one of the two nodes, or stop the one that should not be running."]
    NAME_IN_USE = "Q-304";
    /// A peer cannot be reached. While the problem lasts, the line is repeated only if the reason changes.
    #[remedy = "Nothing, if the peer is down. Otherwise, check its address, its UDP port and its certificates."]
    PEER_UNREACHABLE = "Q-305";
    /// A node is running from a copy or an outdated version of a member's data directory.
    #[remedy = "The other members refuse that node. It normally exits with code 78, and cannot rejoin. See [A data \
        directory is refused](docs/operate/data-directory.md#a-data-directory-is-refused-q-306)."]
    DIRECTORY_REFUSED = "Q-306";

    /// Receiving from a UDP socket is failing. While the problem lasts, the line is repeated only if the error changes.
    #[remedy = "Read the error, which may point to memory, a packet filter or a network interface. The node is \
        unreachable on this port while the error lasts, and then recovers automatically."]
    RECEIVE_FAILS = "Q-310";
    /// The UDP socket is receiving again.
    #[remedy = "Nothing."]
    RECEIVES_AGAIN = "Q-311";
    /// Multicast is enabled in the settings, but the operating system does not allow it.
    #[remedy = "Read the error. List the other nodes in `cluster.seeds`, or turn off multicast."]
    MULTICAST_FAILS = "Q-312";
    /// The operating system refused an additional socket on the client port, so fewer threads receive packets.
    #[remedy = "If a single CPU core limits the node's throughput, allow the process to use the socket option \
        `SO_REUSEPORT`, which lets several sockets share the port."]
    PORT_NOT_SHARED = "Q-313";
    /// A setting specifies a listen address that this machine does not have, or a port that another program uses. The
    /// node waits for it.
    #[remedy = "Nothing, if DHCP, a VPN or another interface is about to provide the address, or if the other program \
        is stopping. Otherwise, correct the setting that the field `reason` names, and restart the node."]
    ADDRESS_MISSING = "Q-314";
    /// The node cannot measure the kernel's buffers of its TCP clients, so it does not limit them.
    #[remedy = "Allow the address family `AF_NETLINK` and load the kernel module `tcp_diag`. Otherwise, give the container \
        [room for these buffers](../operate/sizing.md#choose-the-memory-of-a-node) above `limits.memory_bytes`."]
    SOCKETS_UNMEASURED = "Q-315";
    /// The node has disconnected TCP clients to stay within its memory. The field `largest` names the principal that held the most,
    /// or an address whose clients had not logged in. The line appears at most every 10 s.
    #[remedy = "Add memory, spread large uploads over time, or limit that user's connections. See \
        [Socket buffers](../internals/overload.md#socket-buffers)."]
    SOCKETS_FULL = "Q-316";
    /// The node has disconnected stalled or slow clients, because others needed their memory for large messages. The field `principal`
    /// names the latest of them. The line appears at most every 10 s.
    #[remedy = "Add memory, or send smaller messages over slow links. See \
        [Connections and large messages](../internals/overload.md#connections-and-large-messages)."]
    SLOW_TRANSFERS = "Q-317";

    /// The client port is open.
    #[remedy = "Nothing."]
    CLIENTS_WELCOME = "Q-400";
    /// The client port is closed.
    #[remedy = "Nothing."]
    CLIENTS_CLOSED = "Q-401";
    /// A client violated the protocol and was disconnected.
    #[remedy = "Check that client."]
    CLIENT_REFUSED = "Q-402";
    /// A client is reading more slowly than its topics change, so it may skip values.
    #[remedy = "If it happens often, check the client and its network, or [send it less \
        data](docs/guides/failover.md#slow-clients)."]
    SESSION_BEHIND = "Q-403";
    /// A slow client has caught up.
    #[remedy = "Nothing."]
    SESSION_CAUGHT_UP = "Q-404";
    /// The HTTP listener is open.
    #[remedy = "Nothing."]
    HTTP_OPEN = "Q-410";
    /// An MQTT listener is open.
    #[remedy = "Nothing."]
    MQTT_OPEN = "Q-411";
    /// An MQTT client violated the protocol, or the node refused its login, will, message or filter.
    #[remedy = "Read the field `text`, which gives the reason, and see [Troubleshoot refused \
        devices](docs/mqtt/troubleshooting.md). If the device has logged in, the field `client_id` identifies it. Each \
        kind of refusal is logged only once per connection. Q-412 also warns when a client subscribes to topics that \
        it may not read: the subscription succeeds, but delivers nothing."]
    MQTT_REFUSED = "Q-412";
    /// Messages for an MQTT session were not queued. Either the session's queue is full, or the messages have already been purged from the log on every node.
    #[remedy = "**If the line has a `client_id`,** that device's queue is full. The messages that did not fit exist \
        only in the log, and will be lost when the log is purged. Reconnect the device soon, or raise the [queue \
        limits](docs/mqtt/sessions.md#queue-limits). **Otherwise,** the messages are already lost. Check the free disk \
        space, because a node that is low on space purges its log early."]
    MQTT_NOT_QUEUED = "Q-413";
    /// A TLS handshake on the MQTT port or the web port has failed.
    #[remedy = "The field `remote` is the client's address, and `reason` names the likely cause. See [Devices with TLS \
        1.2](docs/mqtt/connect.md#devices-with-tls-12)."]
    TLS_HANDSHAKE_FAILED = "Q-415";
    /// A WebSocket handshake was refused.
    #[remedy = "The field `remote` is the client's address, `status` is the HTTP status of the answer, and `reason` \
        names the likely cause."]
    WEBSOCKET_REFUSED = "Q-416";
    /// The topics of a remote server have been copied and are being kept up to date.
    #[remedy = "Nothing."]
    REMOTE_COPIED = "Q-420";
    /// The link to a remote server is failing. While the problem lasts, the line is repeated only if the reason changes.
    #[remedy = "Read the error, run `quorate remotes list`, and see [remote \
        servers](docs/guides/remotes.md#when-the-link-is-down). The copied topics keep their last values until the \
        link works again."]
    REMOTE_FAILS = "Q-421";
    /// A value from a remote server is invalid in this cluster. The local copy of the topic keeps its previous value.
    #[remedy = "Read the error. The remote cluster's version of Quorate either has different limits or has a bug."]
    REMOTE_VALUE_REFUSED = "Q-422";
    /// The keys of a token issuer have changed, or were read again after a failure.
    #[remedy = "Nothing."]
    ISSUER_KEYS_READ = "Q-424";
    /// The public keys of a token issuer cannot be fetched. The line is not repeated while the problem lasts.
    #[remedy = "Read the error, and see [Keys](docs/secure/jwt.md#keys-of-a-provider). Tokens that were signed with \
        the stored keys are still accepted."]
    ISSUER_KEYS_UNREADABLE = "Q-425";
    /// A TCP connection was refused because its PROXY header is missing, malformed or not allowed.
    #[remedy = "The field `remote` is the sender's address, and `reason` names the cause. In `client.proxy_protocol`, \
        list every [load balancer](docs/operate/web-port.md#behind-a-load-balancer) that sends the header, and no other \
        address."]
    PROXY_HEADER_REFUSED = "Q-428";
    /// A request from a trusted reverse proxy does not include the client's address.
    #[remedy = "The field `header` names the missing HTTP header. Configure the \
        [proxy](docs/operate/web-port.md#behind-a-load-balancer) to send it. Until then, the node sees only the proxy's \
        address, and applies no per-address limits. The proxy's own health checks can also cause this line, because \
        they carry no client address. Point them at the monitoring port, `http.listen`."]
    CLIENT_NOT_FORWARDED = "Q-429";
    /// Busy polling is turned off, because the process has a CPU quota or only one core.
    #[remedy = "Nothing. Requests take slightly longer without [polling](docs/operate/tuning.md#polling)."]
    POLLING_OFF = "Q-435";
    /// The workers of a node with many sessions are overloaded, so subscribers get heartbeats less often.
    #[remedy = "A brief overload is normal during an update to many thousands of sessions. No events are lost, but \
        subscribers [notice a node failure later](docs/guides/failover.md#heartbeats-on-a-node-with-many-sessions). \
        The field `delay_ms` shows how far a worker was behind. If your clients need a lower latency, add CPU cores or \
        nodes."]
    WORKERS_OVERLOADED = "Q-436";

    /// The node has loaded the file of a webhook, and sends the jobs of its queue.
    #[remedy = "Nothing."]
    WEBHOOK_LOADED = "Q-440";
    /// The file of a webhook is missing or invalid, so this node does not send the jobs of its queue.
    #[remedy = "Read the error, and correct the [file](docs/guides/webhooks.md). The jobs wait unless another node sends them."]
    WEBHOOK_UNUSABLE = "Q-441";
    /// The receiver of a webhook did not accept a job. The line is written at most once in ten seconds for each queue.
    #[remedy = "Read the error, and check the receiver. After status 410, run `quorate queues resume`."]
    WEBHOOK_FAILS = "Q-442";
    /// Credentials were refused.
    #[remedy = "A client has a wrong password, or somebody is guessing passwords. The field `remote` is the client's \
        address. The field `principal` is empty if no such principal exists."]
    AUTHENTICATION_FAILED = "Q-500";
    /// An authentication handler did not respond in time.
    #[remedy = "Find out why the client that runs the handler is slow or disconnected. `quorate locks list` shows that \
        client as the holder of `authenticator:NAME`. Until the handler responds again, logins go to the next handler, \
        or clients are asked to retry."]
    AUTHENTICATION_HANDLER_SILENT = "Q-501";
    /// A token was accepted, but has a claim that its mapping cannot use. The user may lack roles or branches.
    #[remedy = "The field `reason` names the claim. Check a token with `quorate security explain-token`, and correct the \
        `map` statement. See [Identity providers](docs/secure/providers.md)."]
    CLAIM_DROPPED = "Q-502";
    /// A password was refused without a check, because its address has sent too many wrong ones for the principal.
    #[remedy = "Correct the passwords of the clients at the address in the field `remote`. A password of at least 64 \
        bytes is never refused in this way. See [Password guesses](docs/secure/threat-model.md#password-guesses)."]
    GUESSES_LIMITED = "Q-503";
    /// A stored rule or branch mapping would disclose topics, so it denies access instead.
    #[remedy = "The field `text` names it, and says how to restore the intended access."]
    RULE_FAILS_CLOSED = "Q-504";
    /// The renewed certificate and CAs were loaded and are used for new connections.
    #[remedy = "Nothing."]
    CERTIFICATE_RENEWED = "Q-510";
    /// The node's certificate file changed, and the new certificate cannot be used.
    #[remedy = "Read the error. The node keeps using the old certificate. The new certificate must match its key, \
        contain the node's name, and be signed by a CA in `tls.ca`. See also [certificate and CA \
        rotation](docs/secure/certificates.md#renew-certificates)."]
    CERTIFICATE_NOT_USABLE = "Q-511";
    /// One of the node's certificates expires soon or has expired. The field `file` identifies it.
    #[remedy = "[Renew the certificate](docs/secure/certificates.md#renew-certificates). Once the node certificate has \
        expired, no client or peer can connect. Once the certificate for browsers has expired, no browser can \
        connect."]
    CERTIFICATE_ENDS = "Q-512";
}

#[cfg(test)]
mod tests {
    use super::ALL;

    #[test]
    fn codes_are_unique_and_well_formed() {
        let mut codes: Vec<_> = ALL.iter().map(|event| event.code).collect();
        assert!(codes.iter().all(|code| {
            code.len() == 5
                && code.starts_with("Q-")
                && code[2..].bytes().all(|b| b.is_ascii_digit())
        }));
        assert!(codes.is_sorted(), "codes are in order");
        codes.dedup();
        assert_eq!(codes.len(), ALL.len());
    }
}
