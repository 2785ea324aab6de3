// Types of the console. They are global, so that the served files import nothing.

type Child = Node | string | number | false | null | undefined | Child[];
type Action = () => unknown;
type Failed = (error: Error) => void;
/** What can be caught: errors of the client have a code. `done` is a sentence on the part of a change that was made before the error. */
type Failure = Error & { code?: number; outcomeUnknown?: boolean; done?: string };
/** The parameters of the address. */
type Params = Record<string, string | undefined>;
type Print = (value?: number) => string;
/** A time in milliseconds and a value. */
type Point = [number, number];
/** A line of a chart: its name and its points. */
type Line = [string, Point[]];

/** `parts/dom.mjs`. */
declare namespace Dom {
  type Listeners = { [Type in keyof HTMLElementEventMap as `on${Type}`]?: (event: HTMLElementEventMap[Type]) => void };
  type Attributes = Listeners & { [name: string]: string | number | boolean | null | undefined | ((event: never) => void) };
  type Tags = HTMLElementTagNameMap;
  type Make = <Tag extends keyof Tags>(name: Tag, attributes?: Attributes | Child, ...children: Child[]) => Tags[Tag];
}

/** `parts/live.mjs`. */
declare namespace Live {
  interface Piece {
    /** The content, with a note while it is loading, old or unreadable. It is read only while it is in the document and not hidden. */
    element: HTMLElement;
    /** Reads the same subject again now. */
    refresh: () => void;
    /** The subject has changed: hides the content until the new one is read, and ignores answers about the former one. */
    restart: () => void;
    tick: () => void;
  }

  /** Calls `read` every 3 s, or every `everyMs`, and after each change. `draw` puts an answer into the content. */
  type Make = <Found>(content: Child, read: () => Promise<Found>, draw: (found: Found) => void, everyMs?: number) => Piece;
}

/** `parts/changes.mjs`. */
declare namespace Changes {
  /** Makes the change, and returns a sentence that says what was done, with a count. It throws if nothing was done. */
  type Run = () => Promise<string>;
  /** A button that opens a dialog. It is hidden from operators who lack the permission. */
  type Act = (text: string, permission: string, open: Action, problem: Element) => HTMLButtonElement;
  /** Runs a change, and keeps its result in the list of results. */
  type Report = (title: string, run: Run, item?: HTMLElement) => Promise<void>;
  /** The dialog stays open after a failure. `typed` is a text that the operator has to type. */
  type Ask = (dialog: { title: string; content: Child; verb: string; run: Run; typed?: string | false }) => void;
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

/** `pages/settings.mjs`. */
interface Setting {
  key: string;
  values: string[];
  differs: boolean;
}

/** Answers to queries (`docs/reference/protocol.md`, §5), as far as the console uses them. */
declare namespace Answer {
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

  interface Branch {
    path: string;
    topics: number;
    bytes: number;
  }

  interface Texts {
    nodes: { node: string; text: string; is_cut: boolean; missing?: { text: string } }[];
  }

  /** Queries of `parts/lists.mjs`. */
  type ListName = 'views' | 'collectors' | 'branch_mappings' | 'remotes' | 'locks';
  type ListMember = Exclude<ListName, 'branch_mappings'> | 'mappings';
  /** A page of a list has the one member of its query. */
  type List = Record<ListMember, Record<string, unknown>[]> & { next?: string | null };

  interface To {
    branches: { branches: Branch[]; is_cut: boolean };
    cluster_status: { json: Status };
    drain_member: unknown;
    metrics: Texts;
    metric_history: Texts;
    log_out: unknown;
    node_details: Texts;
    own_permissions: { json: string[] };
    remove_member: unknown;
    session_info: Session;
    transfer_leadership: unknown;
  }
}

type Me = Partial<Answer.Session>;
type Take = (event: Api.TopicEvent & { value?: unknown; version?: Position; initial?: boolean }) => void;

/** What `app.mjs` gives to a page. */
interface Context {
  read<Name extends keyof Answer.To>(query: Name): Promise<Answer.To[Name]>;
  read<Name extends keyof Answer.To>(query: Record<Name, unknown>): Promise<Answer.To[Name]>;
  read(query: Answer.ListName | Partial<Record<Answer.ListName, unknown>>): Promise<Answer.List>;
  /** Sends a query that changes something, and is safe to repeat, until the cluster has answered it. */
  insist<Name extends keyof Answer.To>(query: Record<Name, unknown>): Promise<Answer.To[Name]>;
  /** The content of the reply. It waits through an outage. */
  command: (command: object) => Promise<{ next?: string; count?: number; topic?: string } | undefined>;
  watch: (selector: string, take: Take, failed: Failed, loaded?: Action) => Action | undefined;
  me: () => Me;
  /** The newest entry of the log. */
  entry: () => number;
  /** There before the first page is made. */
  samples: Samples;
}

interface Page {
  element: HTMLElement;
  update?(parameters: Params): void;
  /** Called every second. Without `isCurrent`, the status is the last one that was received. */
  status?(status: Answer.Status, isCurrent: boolean): void;
  samples?(): void;
  close?(): void;
}

type MakePage = (context: Context) => Page;
