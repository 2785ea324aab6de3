// Types of `quorate.mjs`. For an import by path, TypeScript looks for them as `quorate.d.mts` beside it.

/** The type of a topic. */
export type TopicType = 'json' | 'string' | 'int64' | 'double' | 'binary';

/**
 * A value: of `json` what `JSON.parse` gives, of `string` a string, of `double` a number, of `int64` a number, or a
 * bigint beyond 2^53, of `binary` a `Uint8Array`. `null`: the topic has no value.
 */
export type Value = unknown;

/** Properties of a topic, such as `{ CONFLATION: 'off' }`. */
export type Properties = Record<string, string>;

/** A place in the log of the cluster, such as `78.3`. Equal on all nodes. */
export type Position = string;

/** Returns a current token, for example from your backend or from the library of an identity provider. */
export type TokenSource = () => string | Promise<string>;

export interface Options {
  /** Who connects. Without credentials the browser's cookie counts, and then the client is anonymous. */
  principal?: string;
  password?: string;
  /** Instead of a password. A function is called to connect, and again before each of its tokens expires. */
  token?: string | TokenSource;
  /** Instead of a password: a ticket from `POST /v1/tickets`, which is valid once. A function is called again if its ticket fails. */
  ticket?: string | TokenSource;
  /** Properties of the session, for others to find it by. */
  properties?: Record<string, string>;
  /** Milliseconds for which the cluster keeps the session while no node can be reached. Default: 60,000. */
  reconnectTimeout?: number;
  /** Milliseconds of silence after which a node regards this client as disconnected: 2,000 to 60,000, the default. */
  silenceTimeout?: number;
  /** Opens a new session, with the same subscriptions and handlers, after an expiry or a restore. Default: true. */
  renewSession?: boolean;
  /** Values of the type json are read and written as their exact text, so that no number is rounded. Default: false. */
  jsonText?: boolean;
  /** The default `timeout` of calls, in milliseconds. Default: 30,000. */
  timeout?: number;
  /** Milliseconds until `connect` fails. Default: 30,000. */
  connectTimeout?: number;
  /** Milliseconds between two signs of life of the node. Default: 2,000, and 10,000 while the session is idle. */
  heartbeat?: number;
  /** Used instead of the global class, such as that of the package `ws`. */
  WebSocket?: new (url: string, protocols: string[]) => object;
}

/** A topic has a value. */
export interface ValueEvent {
  type: 'value';
  path: string;
  value: Value;
  /** The change that set it, for `ifVersion`. */
  version: Position;
  position: Position;
  /** It was set before the topic was selected. */
  initial: boolean;
  /** It was only sent: the topic keeps the value that it had. */
  transient: boolean;
  /** What its publisher sent with it. */
  headers?: Record<string, string>;
}

/** The session receives the values of a topic from now on. */
export interface SubscribedEvent {
  type: 'subscribed';
  path: string;
  position: Position;
  topicType: TopicType;
  properties: Properties;
}

/** It does no longer. */
export interface UnsubscribedEvent {
  type: 'unsubscribed';
  path: string;
  position: Position;
  /** `reset`: the topic was removed while events were missing. Only handlers of `on` receive it. */
  reason:
    | 'requested'
    | 'control'
    | 'removed'
    | 'authorization'
    | 'back_pressure'
    | 'branch_mappings'
    | 'unknown'
    | 'reset';
}

/** Events of the session as a whole, by their types. */
export interface SessionEvents {
  /** The current values of what was selected last have arrived. */
  initial: { position: Position };
  /** No node serves the session at present: the connection is lost, or its node has no quorum or no disk space. */
  disconnected: object;
  /** A node serves it again. On a new connection, `continuous` or `reset` follows if topics are selected. */
  reconnected: { node: string };
  /** No event is missing. */
  continuous: { position: Position };
  /** Events are missing: forget all topics, their current values follow. */
  reset: { position: Position; reason: string };
  /** The program was too slow: so many values were skipped in favour of newer ones. */
  lagged: { position: Position; skipped: number };
  /** The session is over. Without an error the program has closed it. */
  closed: { error?: QuorateError };
  /** The session has ended, and the client is opening another. */
  sessionLost: { error: QuorateError };
  /** The new session is open, and `id` has changed from `previous`. `reset` follows if topics were selected. */
  sessionRenewed: { previous: string };
  /** A lock has ended with its scope: the session or the connection. It is not acquired again. */
  lockLost: { lock: Lock };
  /**
   * The new session was refused a subscription, a handler or its will, which `command` shows in the form of the protocol.
   * A missing permission is reported only after 30 s of further attempts.
   */
  registrationLost: { command: object; error: QuorateError };
  /** The session has a new token from the `token` function. */
  renewed: object;
  /** The `token` function has failed, or its token was refused. It is called again until the old token expires. */
  renewalFailed: { error: unknown };
  /** For listeners that were registered by the command `listen`. May be repeated after `reconnected`. */
  notified: {
    position: Position;
    listener: number;
    change: 'added' | 'selected' | 'removed' | 'deselected';
    path: string;
    topicType: TopicType;
    properties?: Properties;
  };
}

export type SessionEvent = { [Type in keyof SessionEvents]: { type: Type } & SessionEvents[Type] }[keyof SessionEvents];

export interface Topic {
  path: string;
  type: TopicType;
  /** Missing if the topic has none, or values were not asked for. */
  value?: Value;
  version?: Position;
}

export interface CallOptions {
  /** Milliseconds until the call fails with `Deadline`, or `Infinity`. A long read has this time for each of its pages. */
  timeout?: number;
}

export interface ReadOptions extends CallOptions {
  /** `local` (default) includes the session's own writes, and `linearizable` everyone's. `stale` needs no quorum. */
  level?: 'local' | 'linearizable' | 'stale';
  /** Waits until the node has applied this position, such as the version of another session's write. */
  atLeast?: Position;
}

export interface WriteOptions extends CallOptions {
  /** A repeat with this key, in any session of the principal, changes nothing and returns the first result. */
  idempotencyKey?: string;
}

/** Former values of a topic. `incomplete`: some of the requested values may have been purged from the log. */
export type History = { version: Position; time: Date; value: Value; headers?: Record<string, string> }[] & {
  readonly incomplete?: boolean;
};

/** An event of a time series. An edit has its own sequence number, time and author. */
export interface SeriesEvent<Type = Value> {
  /** The sequence number of the original event. It differs from `sequence` only in an edit. */
  id: number;
  sequence: number;
  time: Date;
  author: string;
  value: Type;
}

/** Use only one of `before`, `after`, and a range with `from` and `to`. */
export interface SeriesOptions extends ReadOptions {
  /** The most events to return: the earliest with `after`, and otherwise the latest. Default: 100. */
  limit?: number;
  /** Pages backwards from this `id`, which is excluded. */
  before?: number;
  /** Pages forwards from this `id`, which is excluded. */
  after?: number;
  /** The ends of a range, both included, as sequence numbers or times. */
  from?: number | Date;
  to?: number | Date;
  /** Returns originals and edits as they were appended. Page by `sequence` then. */
  edits?: boolean;
}

export interface SeriesPage<Type = Value> {
  /** Oldest first. */
  events: SeriesEvent<Type>[];
  /** Whether there are further events: later ones with `after`, and otherwise earlier ones. */
  more: boolean;
}

export interface SeriesUpdate extends SeriesPage {
  /** The events that were added or edited since the last update. */
  changes: SeriesEvent[];
  /** The client was away for so long that `events` does not reach back to those of the last update. */
  gap: boolean;
}

export interface SeriesWatch {
  /** Adds earlier events, by default as many as `last`. Fails with `Deadline` (506) after the session's `timeout`. */
  loadOlder(count?: number): Promise<void>;
  close(): void;
}

export interface Appended {
  sequence: number;
  time: Date;
  version: Position;
}

/** A test of a topic. If there are several fields, all must be satisfied. */
export interface Condition {
  /** Applies the comparisons and `missing` to this part of a JSON value, such as `/stock`. */
  pointer?: string;
  /** Compares exactly, whereas `equal` and `notEqual` compare leniently by value. */
  is?: Value;
  equal?: Value;
  notEqual?: Value;
  greater?: number | bigint;
  greaterOrEqual?: number | bigint;
  less?: number | bigint;
  lessOrEqual?: number | bigint;
  /** The topic, or the part at `pointer`, does not exist. */
  missing?: true;
  /** The topic exists, and has no value. */
  noValue?: true;
  version?: Position;
  lock?: Pick<Lock, 'name' | 'sequence'>;
  all?: Condition[];
  any?: Condition[];
}

/** An operation of a JSON Patch. `path` and `from` are JSON pointers, such as `/stock`. */
export type PatchOperation =
  | { op: 'add' | 'replace' | 'test'; path: string; value: Value }
  | { op: 'remove'; path: string }
  | { op: 'move' | 'copy'; from: string; path: string };

/** The conditions of a write or a step. All of them must be satisfied by the state before the write or transaction. */
export interface StepConditions {
  /** The topic has this version. With `undefined` or `null`, the topic must exist and have no value. */
  ifVersion?: Position | null;
  /** The topic does not exist. A step refuses `false`. */
  ifMissing?: boolean;
  /** The topic has this value. */
  ifValue?: Value;
  condition?: Condition;
  /** This lock is still held. */
  lock?: Pick<Lock, 'name' | 'sequence'>;
  /** The type of `value` and `ifValue`, with the same default as in `set`. */
  type?: TopicType;
}

/** Changes nothing, but makes the transaction depend on its conditions. */
export interface CheckStep extends StepConditions {
  check: string;
}

/** Sets a topic. */
export interface SetStep extends StepConditions {
  set: string;
  value: Value;
  /** Whether to add the topic if it is missing. Default: true. */
  create?: boolean;
  /** The properties of a topic that is added. An existing topic must have the same properties. */
  properties?: Properties;
}

/** Removes one topic if it exists, but not the topics below it. */
export interface RemoveStep extends StepConditions {
  remove: string;
}

/** Sends a message, as `publish` does. */
export interface PublishStep extends StepConditions {
  publish: string;
  value: Value;
  headers?: Record<string, string>;
}

/** Finishes the job with this receipt. The transaction fails with `StaleReceipt` if the job is finished or has another worker. */
export interface DoneStep {
  done: string;
}

export type Step = CheckStep | SetStep | PublishStep | RemoveStep | DoneStep;

/** A job of a work queue. Times are in milliseconds. Each method returns false if the receipt is no longer valid. */
export interface Job {
  /** The same in all attempts, and unique across queues and clusters. */
  id: string;
  receipt: string;
  path: string;
  type: TopicType;
  value: any;
  /** Whether the job reports the removal of the topic. */
  removed: boolean;
  headers: Record<string, string>;
  /** The publisher. It is empty for an anonymous client and for the cluster. */
  principal: string;
  position: Position;
  time: Date;
  /** Counted from 1. */
  attempt: number;
  /** The length of the lease. */
  lease: number;
  /** The reason why an earlier attempt has failed. */
  error?: string;
  done(): Promise<boolean>;
  /** Reports a failed attempt. `delay` replaces the backoff. */
  retry(error?: unknown, delay?: number): Promise<boolean>;
  /** Moves the job to the dead list. */
  reject(error?: unknown): Promise<boolean>;
  extend(duration?: number): Promise<boolean>;
  /** Returns the job without using an attempt. */
  release(delay?: number): Promise<boolean>;
}

export interface RequestOptions {
  /** The type of the value, with the same default as in `set`. */
  type?: TopicType;
  /** Milliseconds until the request fails with `RequestTimeout`, at most 300,000. Default: that of the session. */
  timeout?: number;
}

/** A request, as its handler sees it. */
export interface Request {
  /** The handler's path, or a path below it. */
  path: string;
  type: TopicType;
  /** The identifier of the session that waits for the reply. */
  sender: string;
  /** The sender's session properties that the handler has asked for. */
  properties: Record<string, string>;
}

/** Returns the reply, or a promise of it. If it throws, the request fails with `RequestRejected`; see `Rejection`. */
export type RequestHandler = (value: Value, request: Request) => Value;

export interface HandlerOptions {
  /** Requests of other types fail with `IncompatibleType`. */
  type?: TopicType;
  /** The type of the replies, with the same default as in `set`. */
  replyType?: TopicType;
}

/** A handler. It lasts until it is closed or the session ends, and moves with the session to other nodes. */
export interface Registration {
  close(): Promise<void>;
}

/** A session has selected topics, and none of them exists. */
export interface MissingTopics {
  selector: string;
  /** The path that the selector begins with. */
  prefix: string;
  session: string;
  /** The properties of that session that the handler has asked for. */
  properties: Record<string, string>;
  node: string;
}

/** A client that wants to connect. Nothing here is verified, except the address. */
export interface Login {
  /** Empty for an anonymous client, and with a token. */
  principal: string;
  password?: string;
  /** A bearer token that no security rule has claimed. */
  token?: string;
  /** The session properties that the client proposes. */
  properties: Record<string, string>;
  address: string;
}

export interface Allowance {
  /** Who the client is. Required for a token, and not allowed otherwise. */
  principal?: string;
  /** In addition to the roles that every named or anonymous session has. */
  roles?: string[];
  properties?: Record<string, string>;
  /** Milliseconds after which the session is closed. */
  validFor?: number;
}

/** `deny` has a reason for the node's log. With `undefined`, the next handler decides. */
export type Verdict = { allow: Allowance } | { deny: string } | undefined;

/** Until when a lock is held that is not released: the end of the session, or the loss of the connection. */
export type LockScope = 'session' | 'connection';

export interface LockOptions {
  /** Default: `session`, and `connection` for an exclusive writer. */
  scope?: LockScope;
  /** Ends the wait. `AbortSignal.timeout(ms)` gives it a limit. */
  signal?: AbortSignal;
}

/** A lock can be lost unnoticed. Pass it to each `set` that only its holder may make. */
export interface Lock {
  readonly name: string;
  /** Each later holder has a later position, so this can be a fencing token. */
  readonly sequence: Position;
  /** The fencing token as an integer, which fits a signed 64-bit column. */
  token(): bigint;
  /** Whether the session still holds the lock, as far as its node knows. */
  isHeld(): Promise<boolean>;
  /** False if the session no longer held it. */
  release(): Promise<boolean>;
}

export interface SessionInfo {
  id: string;
  principal: string;
  roles: string[];
  properties: Record<string, string>;
  node: string;
}

export interface SessionChange {
  /** `present`: the session existed when the watch began. */
  type: 'present' | 'opened' | 'disconnected' | 'reconnected' | 'failed_over' | 'changed' | 'closed';
  /** As it was after the change. */
  session: SessionInfo;
  position: Position;
  /** For `closed`: the reason, a number of `docs/reference/errors.md`, or 0 if its client has closed it. */
  code?: number;
}

/** One session identifier, several, or all sessions that match a session filter, except the caller's own. */
export type Sessions = string | string[] | { filter: string };

/** The selector of all topics below a path. The path may contain any characters, such as `+` and `.`. */
export function below(path: string): string;

/** A handler throws this to tell the sender why it refuses. Any other error is logged, and its text is not sent. */
export class Rejection extends Error {}

/** What a node or the client refused. A mistake in a call, such as an unknown option, is a `TypeError` instead. */
export class QuorateError extends Error {
  /** Such as `NoSuchTopic`; `QuorateError` for codes without a name. */
  name: string;
  /** A number of `docs/reference/errors.md`. 0: no node has refused. */
  code: number;
  /** The failing step of a transaction, counted from 1. */
  step?: number;
  /** The path of that step, or of the refused call. */
  path?: string;
  /** For a write that has timed out, or whose session is being renewed: whether it may have been, or may yet be, applied. */
  outcomeUnknown?: boolean;
  /** If `connect` has timed out: the last refusal of a node, as a `QuorateError`. */
  cause?: unknown;
}

/** Opens a session. `urls` are those of one or more nodes, by default the server of the page. */
export function connect(urls?: string | string[], options?: Options): Promise<Session>;

/** A session, which nodes hand on to each other. `connect` opens one. */
export class Session extends EventTarget {
  private constructor();

  /** The identifier of the session, which is the same on every node. It changes with `sessionRenewed`. */
  readonly id: string;

  /**
   * Selects topics, and calls `receive` with each of their values, the current ones first. A topic that is removed has
   * the value `undefined`. Returns a function that ends it. Without `failed` a refusal is an uncaught error.
   * `loaded` is called once, when the current values have arrived.
   */
  on(
    selector: string,
    receive: (path: string, value: Value | undefined, event: ValueEvent | UnsubscribedEvent) => void,
    failed?: (error: QuorateError) => void,
    loaded?: () => void,
  ): () => void;

  /**
   * Calls back once, as soon as all events of the current position have been delivered. One change can affect many
   * topics; a callback of `on` can use this to draw them together.
   */
  whenConsistent(callback: () => void): void;

  /** All events of the session, after the current values of selected topics. A loop that falls behind skips replaced values. */
  events(): AsyncGenerator<ValueEvent | SubscribedEvent | UnsubscribedEvent | SessionEvent, void, void>;

  /**
   * Like `events`, but yields the events of each transaction or other change together, even across a reconnection.
   * The current values of a selection are one batch, and a `reset` comes with the values that replace the state.
   */
  batches(): AsyncGenerator<(ValueEvent | SubscribedEvent | UnsubscribedEvent | SessionEvent)[], void, void>;

  /** Selects topics for `events` and `batches`. Scopes are independent of each other. */
  select(selector: string, options?: CallOptions & { scope?: string }): Promise<void>;
  deselect(selector: string, options?: CallOptions & { scope?: string }): Promise<void>;

  /**
   * Sets a topic, and adds it if there is none. The answer has no version if the topic had this value already.
   *
   * `type` is by default `binary` for bytes, `int64` for a bigint, and otherwise `json`. `ifVersion`: only if the topic
   * still has this version, or with `undefined` no value. `ifMissing`: only if there is no topic. `create`: whether to add
   * it, which is the default unless there is `ifVersion` or `ifValue`. `properties`: of a topic that is added. `lock`: only
   * while this lock is held.
   */
  set(
    path: string,
    value: Value,
    options?: WriteOptions & StepConditions & { create?: boolean; properties?: Properties },
  ): Promise<{ version?: Position; created: boolean }>;

  /** Applies a JSON Patch (RFC 6902) to a JSON topic: all operations or none. The answer has no version if nothing has changed. */
  patch(
    path: string,
    operations: PatchOperation[],
    options?: WriteOptions & Omit<StepConditions, 'ifMissing' | 'type'>,
  ): Promise<{ version?: Position }>;

  /**
   * Sets the session's will: the cluster sets this existing topic once it has had no contact with the client for `delay`
   * milliseconds (default: 10,000). `close` deletes the will.
   */
  setWill(path: string, value: Value, options?: CallOptions & { type?: TopicType; delay?: number }): Promise<void>;
  clearWill(options?: CallOptions): Promise<void>;

  /** Sends a message to the current subscribers of a path. It needs no topic, is not stored, and is never suppressed. */
  publish(
    path: string,
    value: Value,
    options?: WriteOptions & { type?: TopicType; headers?: Record<string, string> },
  ): Promise<{ position: Position }>;

  /** Appends an event to a time series, which must exist. `time` is by default that of the cluster. */
  append(path: string, value: Value, options?: WriteOptions & { type?: TopicType; time?: Date | number }): Promise<Appended>;

  /** Replaces the value of the event with this `id`. */
  edit(path: string, id: number, value: Value, options?: WriteOptions & { type?: TopicType }): Promise<Appended>;

  /** Reads events of a time series, each as it was last edited. */
  series(path: string, options?: SeriesOptions): Promise<SeriesPage>;

  /**
   * Calls `receive` with the `last` events of a time series (default: 50), and again after each change. The list grows to
   * `keep` events (default: 1,000), and is empty while there is no topic. Without `failed` a refusal is an uncaught error.
   */
  watchSeries(
    path: string,
    receive: (update: SeriesUpdate) => void,
    options?: { last?: number; keep?: number; failed?: (error: QuorateError) => void },
  ): SeriesWatch;

  /**
   * Applies up to 256 steps atomically: all of them or none. Each path may occur only once. `version` is the new version
   * of every topic that is set. If a step fails, the error has its number in `step`.
   */
  transact(steps: Step[], options?: WriteOptions): Promise<{ version: Position }>;

  /** Leases up to `max` jobs (default: 1), and waits up to `wait` milliseconds for the first. The caller settles or extends them. */
  takeJobs(queue: string, options?: { max?: number; wait?: number }): Promise<Job[]>;

  /**
   * Calls `handler` for each job, and extends the lease meanwhile. A job is done when the handler returns, and is retried when
   * it throws. After `signal` or `close`, the call finishes the running jobs and returns.
   */
  work(queue: string, handler: (job: Job) => unknown, options?: { concurrency?: number; signal?: AbortSignal }): Promise<void>;

  /** Adds a topic without a value, by default of type `json`; false if it exists. */
  add(path: string, options?: CallOptions & { type?: TopicType; properties?: Properties }): Promise<boolean>;

  /** Removes topics; returns how many. */
  remove(selector: string, options?: CallOptions): Promise<number>;

  /** Reads one topic; undefined if there is none. */
  get(path: string, options?: ReadOptions): Promise<Topic | undefined>;

  /** Reads topics once, in the order of their paths. `after`: those after this path. */
  fetch(selector: string, options?: ReadOptions & { values?: boolean; limit?: number; after?: string }): Promise<Topic[]>;

  /** Reads former values of a topic, from a version or time on, as far back as the nodes keep their log. */
  history(
    path: string,
    options?: ReadOptions & { from?: Position | Date | number; newestFirst?: boolean; limit?: number },
  ): Promise<History>;

  /**
   * Sends a request to the handler of a path, at most once, and returns the reply. `session`: to this session instead.
   * `spread`: to the handlers of the path in turn.
   */
  request(path: string, value: Value, options?: RequestOptions & { session?: string; spread?: boolean }): Promise<Value>;

  /** Sends a request to each connected session that matches a session filter. Each has a reply or an error. */
  requestAll(
    filter: string,
    path: string,
    value: Value,
    options?: RequestOptions,
  ): Promise<{ session: string; value?: Value; error?: QuorateError }[]>;

  /** Answers the requests to a path and below it. `properties`: which of the sender's, such as `$Principal`. */
  handleRequests(
    path: string,
    receive: RequestHandler,
    options?: HandlerOptions & { properties?: string[] },
  ): Promise<Registration>;

  /** Answers the requests that are addressed to this session, at a path and below it. */
  handleSessionRequests(path: string, receive: RequestHandler, options?: HandlerOptions): Promise<Registration>;

  /** Calls `receive` when a session selects topics at or below a path and none of them exists. */
  handleMissingTopics(
    path: string,
    receive: (missing: MissingTopics) => unknown,
    options?: { properties?: string[] },
  ): Promise<Registration>;

  /**
   * Serves as the authentication handler of this name. If `decide` throws, the client is refused. `failed` receives that
   * error, or the one that has ended the handler. Without `failed`, the former is logged and the latter is an uncaught error.
   */
  handleAuthentication(
    name: string,
    decide: (login: Login) => Verdict | Promise<Verdict>,
    failed?: (error: unknown) => void,
  ): Promise<Registration>;

  /** Waits until the session holds a lock. Several callers of one session take turns too. */
  lock(name: string, options?: LockOptions): Promise<Lock>;

  /** Acquires a lock if nobody holds it. */
  tryLock(name: string, options?: { scope?: LockScope }): Promise<Lock | undefined>;

  /** Waits until the session is the only one that can update the topics at and below a path. */
  exclusiveWriter(branch: string, options?: LockOptions): Promise<Lock>;

  /** The principal, roles and properties of this session. */
  info(): Promise<SessionInfo>;

  /** The same for the session with this identifier; undefined if there is none. */
  sessionInfo(id: string): Promise<(SessionInfo & { connected: boolean }) | undefined>;

  /** Logs in again and keeps the session. These credentials replace a `token` function too, unless they are refused. */
  reauthenticate(credentials: Pick<Options, 'principal' | 'password' | 'token'>): Promise<void>;

  /** Lists the sessions that match a session filter, by default all. */
  sessions(filter?: string): Promise<(SessionInfo & { connected: boolean })[]>;

  /** The sessions that match a session filter, and then their changes, until the signal aborts or `close` is called. */
  watchSessions(filter?: string, options?: { signal?: AbortSignal }): AsyncGenerator<SessionChange, void, void>;

  /** Closes other sessions; returns how many. */
  closeSessions(sessions: Sessions): Promise<number>;

  /** Sets and removes properties and roles of sessions; returns how many have changed. */
  changeSessions(
    sessions: Sessions,
    change: { set?: Record<string, string | string[]>; remove?: string[]; addRoles?: string[]; removeRoles?: string[] },
  ): Promise<number>;

  /** Subscribes other sessions to topics, or unsubscribes them, by default in all scopes; returns how many have changed. */
  selectFor(sessions: Sessions, selector: string, options?: { scope?: string }): Promise<number>;
  deselectFor(sessions: Sessions, selector: string, options?: { scope?: string }): Promise<number>;

  /** Sends a query of `docs/reference/protocol.md`, §5, such as `'session_info'`, and returns its answer's content. */
  read(query: string | object, options?: ReadOptions): Promise<any>;

  /** Sends a command of `docs/reference/protocol.md`, §4, such as `{ put_view: { name, specification } }`. */
  command(command: object, options?: CallOptions): Promise<{ index: Position; unchanged: boolean; reply?: any }>;

  /** Ends the session after its running jobs, for which it waits up to 30 s, and after its last answers. */
  close(): Promise<void>;

  addEventListener<Type extends keyof SessionEvents>(
    type: Type,
    listener: (event: Event & SessionEvents[Type]) => void,
    options?: boolean | AddEventListenerOptions,
  ): void;
  addEventListener(
    type: string,
    listener: EventListenerOrEventListenerObject | null,
    options?: boolean | AddEventListenerOptions,
  ): void;
}
