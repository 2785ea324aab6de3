// Types of the console. They are global, so that the served files import nothing.

type Child = Node | string | number | false | null | undefined | Child[];
type Action = () => unknown;
type Failed = (error: Error) => void;
/** What can be caught: errors of the client have a code. */
type Failure = Error & { code?: number };
/** The parameters of the address. */
type Params = Record<string, string | undefined>;
type Print = (value?: number) => string;
/** A time in milliseconds and a value. */
type Point = [number, number];
/** A line of a chart: its name and its points. */
type Line = [string, Point[]];

/** Not in all browsers. */
interface JSON {
  rawJSON?(text: string): unknown;
}

/** `parts/dom.mjs`. */
declare namespace Dom {
  type Listeners = { [Type in keyof HTMLElementEventMap as `on${Type}`]?: (event: HTMLElementEventMap[Type]) => void };
  type Attributes = Listeners & { [name: string]: string | number | boolean | null | undefined | ((event: never) => void) };
  type Tags = HTMLElementTagNameMap;
  type Make = <Tag extends keyof Tags>(name: Tag, attributes?: Attributes | Child, ...children: Child[]) => Tags[Tag];
}

/** `parts/table.mjs`. */
declare namespace Table {
  type Text<Row> = (row: Row) => string | number | null | undefined;
  type Mark<Row> = (row: Row) => string | false;
  type Draw = (first: number, end: number) => void;

  interface More<Row> {
    href?: (row: Row) => string;
    title?: (row: Row) => string | undefined;
    mark?: Mark<Row>;
    value?: (row: Row) => number | undefined;
  }

  interface Part<Row> extends More<Row> {
    name: string;
    text: (row: Row) => unknown;
  }

  type Column<Row> = [name: string, text: Text<Row> | keyof Row, more?: More<Row>];

  interface Options<Row> {
    key?: (row: Row) => string;
    mark?: Mark<Row>;
    long?: boolean;
    wraps?: boolean;
  }
}

interface Table<Row> {
  element: HTMLElement;
  show: (rows: Row[], instead?: string | false) => void;
}

/** `parts/records.mjs`. */
type Kept<Content> = Content & { order: number; key: string; position?: Position };

interface Records<Content> {
  newestFirst: () => Kept<Content>[];
  add: (position: Position | undefined, record: Content & { order?: number }, key?: string) => void;
}

/** `parts/samples.mjs`: the figures of a node by name, and its version. */
type Reading = Record<string, number> & { version?: string };
type Figure = [metric: string, title: string, print: Print, of?: (now: Reading, before: Reading) => number | undefined];

interface Sampled {
  now?: Reading;
  recent: Reading[];
  /** When the restarts of the last hour were noticed. */
  restarts?: number[];
  points: Record<string, Point[]>;
}

interface Samples {
  nodes: Map<string, Sampled>;
  problem: string;
}

/** `parts/alerts.mjs`. */
interface Alert {
  severity: 'critical' | 'warning';
  name: string;
  text: string;
}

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

/** `parts/plot.mjs`: a value of a topic, or an event of a time series. */
interface Timed {
  time: number;
  value: unknown;
  author?: string;
}

/** `pages/principals.mjs`. */
type PrincipalActs = (
  apply: (script: string) => Promise<void>,
  rolesOf: (name: string) => string[] | undefined,
) => { element: HTMLElement; choose: (name: string) => void };

/** `parts/tree.mjs`. */
interface Branch {
  path: string;
  name?: string;
  level: number;
  children: Branch[];
  type?: Api.TopicType;
  size?: number;
  /** Its value on one line, once it has been asked for. */
  value?: string;
  /** The number of its topics, as text. */
  topics?: string;
  /** The sizes of its children. */
  sizes?: Promise<Answer.To['branches'] | undefined>;
  /** Where the next page of its children begins. */
  next?: string;
  /** Of the row for more children: whose they are. */
  rest?: Branch;
  isBranch?: boolean;
  isOpen?: boolean;
  isLoading?: boolean;
}

/** `pages/topics.mjs`. */
interface LiveValue {
  path: string;
  value?: unknown;
  time: number;
  updates: number;
  counted: number;
  rate: number;
}

/** `pages/log.mjs`. */
interface Happening {
  time?: number;
  what: string;
  who: string;
  details: string;
}

/** `pages/settings.mjs`. */
interface Setting {
  key: string;
  values: string[];
  differs: boolean;
}

/** Answers to queries (`docs/reference/protocol.md`, §5), as far as the console uses them. */
declare namespace Answer {
  interface Use {
    resource: string;
    principal: string;
    session?: string;
    used: number;
    total: number;
  }
  /** A member that is away has no state and no figures. */
  interface Member {
    name: string;
    address: string;
    membership: string;
    http?: string;
    state?: string;
    role?: string;
    last_index?: number;
    applied_index?: number;
    committed_index?: number;
    topics?: number;
    sessions?: number;
    state_hash?: string;
    clock_offset_ms?: number;
    transfer?: { received_bytes: number; file_bytes: number };
    /** Added by the console: when it last had a state. */
    seen?: number;
  }

  interface Status {
    cluster_id: string;
    lineage: string;
    feature_level: number;
    nodes: Member[];
    quorum: { live: number; needed: number; voters: number };
    leader?: string;
    term: number;
    hash_index?: number;
    state_bytes?: number;
    backup?: { entry: number; age_ms: number; stopped: boolean } | null;
    state_limit_bytes?: number | null;
    missing_links: [string, string][];
  }

  interface Session {
    epoch: number;
    session: string;
    principal: string;
    node: string;
    roles: string[];
    properties: Record<string, string>;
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
    refusal: { at_ms: number; text: string } | null;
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

  interface Branch {
    path: string;
    topics: number;
    bytes: number;
  }

  interface Row {
    size?: number;
    path: string;
    type: Api.TopicType;
    value?: unknown;
    version?: Position;
    properties?: Record<string, string>;
  }

  interface Texts {
    nodes: { node: string; text: string; is_cut: boolean; missing?: { text: string } }[];
  }

  interface Revision {
    version: number;
    wall_time_ms: number;
    principal: string;
    script: string;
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

  type QueueCount = 'waiting' | 'leased' | 'retrying' | 'delayed' | 'dead' | 'accepted' | 'done' | 'dropped';

  interface Queue extends Record<QueueCount, number> {
    name: string;
    paused: boolean;
    bytes: number;
    oldest_ms: number;
    options: {
      selector: string;
      workers: string[];
      lease_ms: number;
      attempts: number;
      order: 'any' | 'ordered' | 'latest';
      removals: boolean;
      webhook: boolean;
      drop_oldest: boolean;
      max_jobs: number;
      max_bytes: number;
    };
  }

  interface Job {
    id: string;
    path: string;
    type: Api.TopicType;
    value: unknown;
    removed: boolean;
    headers: Record<string, string>;
    principal: string;
    position: string;
    timestamp_ms: number;
    attempt: number;
    error?: string;
    state: 'waiting' | 'leased' | 'retrying' | 'delayed' | 'dead';
    worker?: string;
    remaining_ms?: number;
  }

  /** Queries of `parts/lists.mjs`. */
  type ListName = 'views' | 'collectors' | 'branch_mappings' | 'remotes' | 'locks';
  type ListMember = Exclude<ListName, 'branch_mappings'> | 'mappings';
  /** A page of a list has the one member of its query. */
  type List = Record<ListMember, Record<string, unknown>[]> & { next?: string | null };

  interface To {
    audit: { events: Audited[] };
    branches: { branches: Branch[]; is_cut: boolean };
    change_security: number | { version: number; warnings: string[] };
    cluster_status: { json: Status };
    decide: { permitted: boolean; rule: string; roles: string[] };
    disconnections: Texts;
    drain_member: unknown;
    explain_session: { json: Explained | null };
    find_sessions: To['sessions'];
    fetch: { rows: Row[]; more: boolean };
    history: Wire.History;
    list_jobs: Job[];
    metrics: Texts;
    metric_history: Texts;
    node_details: Texts;
    queues: Queue[];
    remove_member: unknown;
    security_revisions: { revisions: Revision[] };
    security_rules: { version: number; script: string; next?: number };
    session_activity: Texts;
    session_events: { events: SessionEvent[]; next: Position };
    session_info: Session;
    session_lags: Texts;
    usage: { json: Use[] };
    sessions: { sessions: Listed[]; next?: string };
    time_series: { events: { sequence: number; original?: number; timestamp_ms: number; author: string; value: unknown }[] };
    transfer_leadership: unknown;
  }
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

type Me = Partial<Answer.Session> & { isConnected?: boolean };
type Take = (event: Api.TopicEvent & { value?: unknown; version?: Position; initial?: boolean }) => void;

/** What `app.mjs` gives to a page. */
interface Context {
  read<Name extends keyof Answer.To>(query: Name): Promise<Answer.To[Name]>;
  read<Name extends keyof Answer.To>(query: Record<Name, unknown>): Promise<Answer.To[Name]>;
  read(query: Answer.ListName | Partial<Record<Answer.ListName, unknown>>): Promise<Answer.List>;
  /** The content of the reply; only those of a removal and of a change of jobs are used. */
  command: (command: object) => Promise<{ next?: string; count?: number } | undefined>;
  watch: (selector: string, take: Take, failed: Failed) => Action | undefined;
  me: () => Me;
  /** The newest entry of the log. */
  entry: () => number;
  refresh: Action;
  /** There before the first page is made. */
  samples: Samples;
}

interface Page {
  element: HTMLElement;
  update?(parameters: Params): void;
  status?(status: Answer.Status): void;
  samples?(): void;
  close?(): void;
}

type MakePage = (context: Context) => Page;
