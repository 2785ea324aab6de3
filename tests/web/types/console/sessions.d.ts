// Types of the console's pages about sessions.

/** `parts/lags.mjs`. The time is unknown if the session's next event is only on disk. */
interface Lag {
  entries: number;
  ms?: number;
}

interface Lags {
  /** By session. */
  behind: Map<string, Lag>;
  /** The members that have listed all their sessions that are behind. */
  complete: Set<string>;
  /** The members that are away, or of an earlier version. */
  silent: string[];
}

/** `pages/log.mjs`. */
interface Happening {
  time?: number;
  what: string;
  who: string;
  details: string;
}

/** `parts/findings.mjs`. */
type Finding = [level: 'good' | 'warning' | 'bad' | 'quiet', text: string];

/** `pages/session.mjs`. */
interface Activity {
  connection?: Answer.Connection;
  /** The figures of the same connection at the last refresh. */
  previous?: Answer.Connection;
  disconnection?: Answer.Disconnection;
  /** The members that are away or run an earlier version. */
  silent: string[];
}

interface Inspected {
  listed: Answer.Listed;
  explained: Answer.Explained;
  activity: Activity;
  /** The topic that was checked, and the result. */
  topic: string;
  verdict: Finding[];
}

declare namespace Answer {
  interface Use {
    resource: string;
    principal: string;
    session?: string;
    used: number;
    total: number;
  }

  interface Listed {
    info: Session;
    connected: boolean;
    selections: number;
    opened: Position;
    reconnect_timeout_ms: number;
    selected?: { scope: string; selector: string; select: boolean }[];
  }

  interface Subscription {
    filter: string;
    scope: string;
    selects: boolean;
    qos: number | null;
    no_local: boolean | null;
    access: 'all' | 'some' | 'none' | null;
    rule: string | null;
    topics: { matching: number; readable: number | null; is_cut: boolean } | null;
  }

  interface TopicCheck {
    is_subscribed: boolean;
    is_readable: boolean | null;
    rule: string | null;
    exists: boolean | null;
  }

  interface Explained {
    disconnected_at_ms: number | null;
    expires_at_ms: number | null;
    subscriptions: Subscription[];
    subscription_count: number;
    queue: { messages: number; is_cut: boolean; messages_max: number; has_overflowed: boolean } | null;
    topic: TopicCheck | null;
  }

  type Counter = 'events' | 'commands' | 'messages_sent' | 'messages_received';

  interface Connection extends Record<Counter, number> {
    epoch: number;
    uptime_ms: number;
    in_flight: number;
    waiting_events: number | null;
    refusal: Refusal | null;
    refusals?: Refusal[];
  }

  interface Refusal {
    at_ms: number;
    text: string;
    filter?: string | null;
    rules_have_changed?: boolean;
  }

  /** The console adds the node that has reported it. */
  interface Disconnection {
    node: string;
    session: string;
    epoch: number;
    client_id: string | null;
    principal: string;
    address: string;
    at_ms: number;
    reason: string;
    refusal?: string | null;
    count: number;
  }

  /** One member: `closed` with a code, `failed_over` with a node, or `changed`. */
  type Change = string | Record<string, (string | number | object) & { values?: object; new?: string[] }>;

  interface SessionEvent {
    position: Position;
    change: Change;
    session: Session;
    log_time_ms?: number;
  }

  interface Audited {
    number: number;
    index: Position;
    wall_time_ms: number;
    act: string;
    principal: string;
    address: string;
    what: string;
    count: number;
  }

  interface To {
    audit: { events: Audited[] };
    disconnections: Texts;
    explain_session: { json: Explained | null };
    find_sessions: To['sessions'];
    session_activity: Texts;
    session_events: { events: SessionEvent[]; next: Position };
    session_lags: Texts;
    usage: { json: Use[] };
    sessions: { sessions: Listed[]; next?: string };
  }
}
