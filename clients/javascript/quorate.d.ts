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

export interface Options {
  /** Who connects. Without credentials the browser's cookie counts, and then the client is anonymous. */
  principal?: string;
  password?: string;
  /** Instead of a password: a token, or a ticket. */
  token?: string;
  /** Of `POST /v1/tickets`, valid once and on the node that drew it: the first address has to be that node's. */
  ticket?: string;
  /** Properties of the session, for others to find it by. */
  properties?: Record<string, string>;
  /** Milliseconds for which the cluster keeps the session while no node can be reached. Default: 60,000. */
  reconnectTimeout?: number;
  /** Milliseconds until `connect` fails. Default: 15,000. */
  connectTimeout?: number;
  /** Milliseconds between two signs of life of the node. Default: 2,000. */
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
  /** No node serves the session at present. */
  disconnected: object;
  /** Another connection serves it. `continuous` or `reset` follows if topics are selected. */
  reconnected: { node: string };
  /** No event is missing. */
  continuous: { position: Position };
  /** Events are missing: forget all topics, their current values follow. */
  reset: { position: Position; reason: string };
  /** The program was too slow: so many values were skipped in favour of newer ones. */
  lagged: { position: Position; skipped: number };
  /** The session is over. Without an error the program has closed it. */
  closed: { error?: QuorateError };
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

/** What a node or the client refused. */
export class QuorateError extends Error {
  /** Such as `NoSuchTopic`; `QuorateError` for codes without a name. */
  name: string;
  /** A number of `docs/errors.md`. 0: no node has refused. */
  code: number;
}

/** Opens a session. `urls` are those of one or more nodes, by default the server of the page. */
export function connect(urls?: string | string[], options?: Options): Promise<Session>;

/** A session, which nodes hand on to each other. `connect` opens one. */
export class Session extends EventTarget {
  private constructor();

  /**
   * Selects topics, and calls `receive` with each of their values, the current ones first. A topic that is removed has
   * the value `undefined`. Returns a function that ends it. Without `failed` a refusal is an uncaught error.
   */
  on(
    selector: string,
    receive: (path: string, value: Value | undefined, event: ValueEvent | UnsubscribedEvent) => void,
    failed?: (error: QuorateError) => void,
  ): () => void;

  /** All events of the session, after the current values of selected topics. Read them, or the node waits. */
  events(): AsyncGenerator<ValueEvent | SubscribedEvent | UnsubscribedEvent | SessionEvent, void, void>;

  /** Selects topics for `events`. Scopes are independent of each other. */
  select(selector: string, options?: { scope?: string }): Promise<void>;
  deselect(selector: string, options?: { scope?: string }): Promise<void>;

  /**
   * Sets a topic, and adds it if there is none. The answer has no version if the topic had this value already.
   *
   * `type` is by default `binary` for bytes, `int64` for a bigint, and otherwise `json`. `ifVersion`: only if the topic
   * still has this version. `ifMissing`: only if there is no topic. `create`: whether to add it, which is the default
   * unless there is `ifVersion`. `properties`: of a topic that is added.
   */
  set(
    path: string,
    value: Value,
    options?: {
      type?: TopicType;
      ifVersion?: Position;
      ifMissing?: boolean;
      create?: boolean;
      properties?: Properties;
    },
  ): Promise<{ version?: Position; created: boolean }>;

  /** Adds a topic without a value, by default of type `json`; false if it exists. */
  add(path: string, options?: { type?: TopicType; properties?: Properties }): Promise<boolean>;

  /** Removes topics; returns how many. */
  remove(selector: string): Promise<number>;

  /** Reads topics once, in the order of their paths. `after`: those after this path. */
  fetch(selector: string, options?: { values?: boolean; limit?: number; after?: string }): Promise<Topic[]>;

  /** Reads former values of a topic, from a version or time on, as far back as the nodes keep their log. */
  history(
    path: string,
    options?: { from?: Position | Date | number; newestFirst?: boolean; limit?: number },
  ): Promise<{ version: Position; time: Date; value: Value; headers?: Record<string, string> }[]>;

  /** Sends a query of `docs/internals/protocol.md`, §5, such as `'session_info'`, and returns its answer's content. */
  read(
    query: string | object,
    options?: { level?: 'local' | 'linearizable' | 'stale'; timeout?: number },
  ): Promise<any>;

  /** Sends a command of `docs/internals/protocol.md`, §4, such as `{ put_view: { name, specification } }`. */
  command(command: object): Promise<{ index: Position; unchanged: boolean; reply?: any }>;

  /** Ends the session after its last answers. */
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
