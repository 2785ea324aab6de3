//! Kinds of items, and the body of each in the notation of the module above. Stored: never reused, never changed.
//!
//! ```text
//! 1 head       applied u64 · log time u64 · wall time u64 · next topic u64 · anonymous u8
//!              · [members changed u64, from version 3 on] · [feature level u8, from version 6 on]
//! 2 identity   cluster u64 · lineage u64
//! 3 member     node u64 · [directory nonce u64 · role u8, from version 3 on] · text name
//! 4 run        node u64 · incarnation u64 · [feature level u8, from version 6 on]
//! 5 principal  text · text
//! 6 topic      id u64 · added u64 · version u64 · flags u8 (1 value, 2 stream, from version 6 on
//!              4 headers, from version 9 on 8 derivation) · [derivation u8] · type u8 · pairs · text path · [stream u64 · session u64 · epoch u32] · [text headers]
//!              · [value]
//! 7 session    id u64 · epoch u32 · role version u32 · secret 32
//!              · flags u8 (1 previous, 2 detached, from version 2 on 4 earlier, from version 7 on 8 selected by others,
//!              from version 8 on 16 rights since)
//!              · [previous 32] · [count u8 · earlier 32*] · [detached at u64] · [selected by others u32] · [rights since u32] · host u64
//!              · incarnation u64 · opened u64 · reconnect timeout u64 · last request u64 · text principal · texts roles · pairs
//! 8 selection  select u8 · text scope · text selector          of the session before
//! 9 listening  listener u32 · select u8 · text selector        of the session before
//! 10 answer    index u64 · outcome                             of the session before, oldest first
//! 12 lock      text name · sequence u64 · holder · (asked u64 · holder)* of those that wait
//!              holder = session u64 · scope u8 · request u64
//! 13 removal   topic u64 · added at u64 · version u64 · conditions u8 (from version 9 on + 128 with an author)
//!              · (since u64 + 1, or 0)* · [text principal · texts roles] · sessions u64*
//! 14 will      session u64 · due u64 + 1, or 0 · delay u64 · flags u8 · text path · [headers, from feature level 6 on] · value
//!              flags and headers as in an update record, and 128: it removes its topic
//! 15 security  version u64 · rights version u32, from version 8 on
//! 16 rule      of the store before its oldest revision u8 · text statement
//! 17 revision  id u64 · version u64 · index u64 · wall time u64 · replaces u8 · text principal · text script
//! 18 audit     number u64 · index u64 · wall time u64 · act u8 · count u32 · text principal · text address · text what
//! 19 handler   session u64 · kind u8 · since u64 · text path · texts properties, from version 9 on
//! 25 views     number of the newest u64 · number of the newest waiting change u64
//! 26 view      number u64 · command u64 · flags u8 (1 full) · progress u8 · text path, may be empty · text name
//!              · text specification · text principal · texts roles
//! 27 outputs   view u64 · put u64 · depth u8 · flags u8 (1 window, 2 shown) · text source · texts paths
//!              · [since u64 · passed u32 · held u8] · [put u64 · reading]
//! 28 postponed depth u8 · text path · next view u64 · flags u8 (1 again, 2 another topic, 4 a new value)
//! 29 waiting   due u64 · number u64 · view u64 · put u64 · text source · change u8 (0 newest, 1 nothing, 2 reading)
//!              · [reading]
//! 30 event     sequence u64 · timestamp u64 · log time u64 · original u64 + 1, or 0 · flags u8 (1 value) · text author · [value], from
//!              version 9 on                        of the topic before, which is a time series, oldest first
//! 31 collector put u64 · text name · definition, from version 9 on
//! 32 mapping   changes of all mappings u32 (in the first, which has no more) · text branch · pairs (session filter, topic branch)
//!              · [suspended u8 · text author · texts roles, from feature level 9 on]
//! 33 remote    put u64 · steps u64 · resets u64 · flags u8 (1 position, 2 leaving) · text name · text selector · text branch
//!              · text principal · text credentials · texts addresses · [lineage u64 · index u64 · ordinal u32], from version 9 on
//! 34 passing   number u64 · depth u8 · text path · next view u64 · command u64 · flags u8 (1 value, 2 transient, 4 headers)
//!              · [text headers] · [value], from version 9 on
//! 35 unused    opened entry u64 · session u64, from feature level 6 on
//! 36 messaging session u64 · receipts (see `session/messaging/receipts.rs`) · unreleased u16*, from feature level 6 on
//! 37 named     session u64 · since u64 · renewed u64 · flags u8 (1 queued, 2 shared, 4 ended) · options u64 · text name · text selector
//! 38 remainder since u64 · after (index u64 · ordinal u32) · options u64 · passes u32 · text name · text principal
//! 39 added by  topic u64 · text principal of the message that has added it
//! 40 capacity  node u64 · state bytes u64, from feature level 7 on
//! 41 queue     after (index u64 · ordinal u32) · until (the same), from feature level 7 on
//! 42 queued    message (see `session/messaging/queue.rs`)
//! 45 will mark session u64 · its newest request u64 + 1 if the will is overtaken, or 0 if it is stranded, from feature level 7 on
//! 46 ended     text principal · a shared subscription of an ended session, as in 37, from feature level 7 on
//! 47 overflow  session u64 · entry u64, up to which the queue may lack its messages, from feature level 8 on
//! 48 will of   session u64 · text principal of that ended session, from feature level 8 on
//! 50 key set   changed at u64 · text issuer · text url · text keys, from feature level 7 on
//! 51 revoked   before u64 · entry u64 · blocked u8 · text principal, from feature level 7 on
//! 52 console   until u64 · text hash of a token · text principal, from feature level 7 on
//! 53 logout    the newest entry that has ended a console login u64, from feature level 7 on
//! 54 backup    store u64 · entry u64 · snapshot u64 · reported at u64 · wanted snapshot u64 · stopped u64, from feature level 8 on
//! 55 lock lead entries u64 by which the sequences of locks are ahead of the log, from feature level 9 on
//! 56 backlog   CBOR (see `session/table/backlog/mod.rs`), from feature level 9 on
//! 60 keyed     owner u64 · name u128 · request u128 · index u64 · session u64 · request number u64 · log time u64 · outcome,
//!              from feature level 8 on
//! 70 work queue CBOR (see `work_queue/queue.rs`), from feature level 8 on
//! 71 job       CBOR (see `work_queue/job.rs`)                  of the work queue before
//! 11 end       topics u64 · sessions u64 · state hash u64 · applied u64
//! ```

pub(super) const HEAD: u8 = 1;
pub(super) const IDENTITY: u8 = 2;
pub(super) const MEMBER: u8 = 3;
pub(super) const RUN: u8 = 4;
pub(super) const PRINCIPAL: u8 = 5;
pub(super) const TOPIC: u8 = 6;
pub(super) const SESSION: u8 = 7;
pub(super) const SELECTION: u8 = 8;
pub(super) const LISTENING: u8 = 9;
pub(super) const ANSWER: u8 = 10;
pub(super) const END: u8 = 11;
pub(super) const LOCK: u8 = 12;
pub(super) const REMOVAL: u8 = 13;
pub(super) const WILL: u8 = 14;
pub(super) const SECURITY: u8 = 15;
pub(super) const RULE: u8 = 16;
pub(super) const REVISION: u8 = 17;
pub(super) const AUDIT: u8 = 18;
pub(super) const HANDLER: u8 = 19;
pub(super) const VIEWS: u8 = 25;
pub(super) const VIEW: u8 = 26;
pub(super) const OUTPUTS: u8 = 27;
pub(super) const POSTPONED: u8 = 28;
pub(super) const WAITING: u8 = 29;
pub(super) const EVENT: u8 = 30;
pub(super) const COLLECTOR: u8 = 31;
pub(super) const MAPPING: u8 = 32;
pub(super) const REMOTE: u8 = 33;
pub(super) const PASSING: u8 = 34;
pub(super) const UNUSED: u8 = 35;
pub(super) const MESSAGING: u8 = 36;
pub(super) const SUBSCRIPTION: u8 = 37;
pub(super) const REMAINDER: u8 = 38;
pub(super) const MESSAGE_TOPIC: u8 = 39;
pub(super) const CAPACITY: u8 = 40;
pub(super) const QUEUE: u8 = 41;
pub(super) const QUEUED: u8 = 42;
pub(super) const WILL_MARK: u8 = 45;
pub(super) const ENDED_MEMBER: u8 = 46;
pub(super) const OVERFLOW: u8 = 47;
pub(super) const WILL_PRINCIPAL: u8 = 48;
pub(super) const KEY_SET: u8 = 50;
pub(super) const REVOCATION: u8 = 51;
pub(super) const CONSOLE_TOKEN: u8 = 52;
pub(super) const LOGOUT: u8 = 53;
pub(super) const BACKUP: u8 = 54;
pub(super) const LOCK_LEAD: u8 = 55;
pub(super) const BACKLOG: u8 = 56;
pub(super) const KEYED_ANSWER: u8 = 60;
pub(super) const WORK_QUEUE: u8 = 70;
pub(super) const JOB: u8 = 71;
