// Types inside of `clients/javascript/src`. They are global, so that its comments need no imports.

import type * as Declared from '../../../clients/javascript/quorate.d.ts';

declare global {
  type Timer = ReturnType<typeof setTimeout> | undefined;
  type Position = Declared.Position;

  /** What `quorate.d.ts` declares. */
  namespace Api {
    type Allowance = Declared.Allowance;
    type Condition = Declared.Condition;
    type History = Declared.History;
    type Properties = Declared.Properties;
    type ReadOptions = Declared.ReadOptions;
    type SeriesEvent = Declared.SeriesEvent;
    type SeriesPage = Declared.SeriesPage;
    type SeriesWatch = Declared.SeriesWatch;
    type StepConditions = Declared.StepConditions;
    type WriteOptions = Declared.WriteOptions;
    type Lock = Declared.Lock;
    type LockScope = Declared.LockScope;
    type Registration = Declared.Registration;
    type SessionChange = Declared.SessionChange;
    type SessionInfo = Declared.SessionInfo;
    type Sessions = Declared.Sessions;
    type Job = Declared.Job;
    type Step = Declared.Step;
    type TokenSource = Declared.TokenSource;
    type Verdict = Declared.Verdict;
    type Below = typeof Declared.below;
    type Decide = Parameters<Session['handleAuthentication']>[1];
    type Connect = typeof Declared.connect;
    type Error = Declared.QuorateError;
    type Options = Declared.Options;
    type Session = Declared.Session;
    type TopicType = Declared.TopicType;
    type TopicEvent = Declared.ValueEvent | Declared.UnsubscribedEvent;
    type Event = TopicEvent | Declared.SubscribedEvent | Declared.SessionEvent;
  }

  /** The lines of a node: `docs/reference/protocol.md`, §5 to §7, in JSON. */
  namespace Wire {
    interface Refusal {
      code: number;
      text?: string;
      retry_ms?: number;
      step?: number;
      path?: string;
    }

    /** The refusal of a hello. */
    interface Rejection extends Refusal {
      nodes?: { address: string }[];
      cluster?: string;
      lineage?: string;
    }

    interface Credentials {
      password?: { principal: string; password?: string };
      token?: string;
      ticket?: string;
    }

    interface Limits {
      in_flight_max: number;
      reads_max: number;
      beat_ms: number;
      reconnect_timeout_ms: number;
    }

    interface Welcome {
      session: string;
      secret: string;
      last_request: number;
      lineage: string;
      cluster: string;
      node: string;
      nodes: { address: string }[];
      limits: Limits;
      features?: number;
      /** The text `fresh` has neither member. */
      verdict: { continuous?: { position: Position }; reset?: Reset & { position: Position } };
    }

    interface Reset {
      reason: string;
      lineage: string;
    }

    interface Topic {
      t: string;
      path: string;
      type: Api.TopicType;
      properties?: Declared.Properties;
    }

    type Delta = (Own.Content | [offset: number, length: number])[];

    interface SeriesEvent {
      sequence: number;
      timestamp_ms: number;
      author?: string;
      original?: number;
      value?: unknown;
    }

    interface SeriesPage {
      type: Api.TopicType;
      events?: SeriesEvent[];
      selected?: number;
    }

    interface Value {
      v?: unknown;
      d?: Delta;
      base?: Position;
      /** Added by the client: the JSON text of `v`, if a delta has made it. */
      bytes?: Uint8Array;
      h?: Record<string, string>;
      transient?: boolean;
      last?: boolean;
      /** Its command has written only one topic. */
      single?: boolean;
      /** Added by the client: the length of the line with its raw values, and its text. */
      length: number;
      text: string;
    }

    /** A line of the event stream, or an initial value. */
    interface Event extends Value {
      /** Missing, and not read, beside `item` and `bulk_end`. */
      p: Position;
      /** Only beside `item`. */
      version: Position;
      t?: string;
      progress?: boolean;
      item?: Topic;
      bulk_end?: object;
      events?: { lineage: string };
      initial?: { request: number | bigint; bulk: number };
      reset?: Reset;
      sub?: Topic;
      unsub?: { t: string; reason: Declared.UnsubscribedEvent['reason'] };
      note?: Omit<Declared.SessionEvents['notified'], 'position' | 'topicType'> & { type: Api.TopicType };
      lagged?: { skipped: number };
    }

    interface Reply {
      refused?: Refusal;
      event?: SeriesEvent;
      topic?: { created: boolean };
      removed?: { count: number; next?: string };
      lock?: { sequence?: Position };
      sessions?: { count: number };
      jobs?: { count: number; stale: number };
    }

    interface Report {
      receipt: string;
      result: string;
      error?: string;
      delay_ms?: number;
    }

    interface Job extends Omit<Api.Job, 'time' | 'lease' | 'done' | 'retry' | 'reject' | 'extend' | 'release'> {
      timestamp_ms: number;
      lease_ms: number;
    }

    /** The answer to a command. */
    interface Answer {
      n: number;
      index: Position;
      unchanged?: boolean;
      reply?: Reply;
      refused?: Refusal;
    }

    interface ReadAnswer {
      r: number;
      reply: { index: Position; answer: { refused?: Refusal } };
    }

    interface Throttled {
      first: number;
      retry_ms: number;
    }

    /** A value under the name of its type. */
    type Typed = Partial<Record<Api.TopicType | 'json_text', unknown>>;

    interface Request {
      path: string;
      value: Typed;
      sender: string;
      properties?: Record<string, string>;
      /** Missing if the request is for the session itself. */
      handler?: string;
    }

    type MissingTopics = Declared.MissingTopics & { handler: string };

    interface Call {
      call: number;
      asked: { request?: Request; missing_topics?: MissingTopics };
    }

    /** Credentials that an authentication handler has to check. */
    type Shown = Partial<Declared.Login> & { id: string; address: string };

    type SessionInfo = Partial<Omit<Declared.SessionInfo, 'id'>> & { session: string; node: string };

    interface SessionEvents {
      events?: { position: Position; change: string | object; session: SessionInfo }[];
      next: Position;
    }

    /** Any line. Its members tell which kind it is. */
    interface Line extends Partial<Event> {
      welcome?: Welcome;
      refused?: Rejection;
      ok?: [first: number, count: number, index: Position];
      n?: number;
      r?: number;
      call?: number;
      throttled?: Throttled;
      suspended?: Refusal;
      resumed?: boolean;
      beat?: Position;
      next_ms?: number;
      close?: Refusal;
    }

    type Command = Record<string, unknown>;

    interface Rows {
      rows: Declared.Topic[];
      more: boolean;
    }

    interface History {
      type: Api.TopicType;
      values: { index: Position; wall_time_ms: number; value?: unknown; headers?: Record<string, string> }[];
      next?: Position;
      purged_before?: Position;
    }
  }

  /** The state of a session. */
  namespace Own {
    type Channel = import('../../../clients/javascript/src/connection/channel.mjs').Channel;
    type Connection = import('../../../clients/javascript/src/connection/connection.mjs').Connection;
    type Reads = import('../../../clients/javascript/src/connection/reads.mjs').Reads;
    type Registrations = import('../../../clients/javascript/src/connection/registrations.mjs').Registrations;
    type Deliveries = import('../../../clients/javascript/src/topics/deliveries.mjs').Deliveries;
    type Loop = import('../../../clients/javascript/src/topics/loop.mjs').Loop;
    type Locks = import('../../../clients/javascript/src/services/locks.mjs').Locks;

    /** The parameters and the result of a method of `Session`, for the function that does its work. */
    type Given<Name extends Method> = Parameters<Api.Session[Name]>;
    type Result<Name extends Method> = ReturnType<Api.Session[Name]>;
    type Method = Exclude<keyof Api.Session, 'id'>;

    type Receiver = Declared.HandlerOptions & { properties?: string[]; receive(...given: any[]): unknown };
    type Receivers = Record<'requests' | 'missing_topics' | 'session', Map<string, Receiver>>;

    type Handler = (event: Api.TopicEvent & { value?: unknown }) => void;
    type Step = Partial<Declared.CheckStep & Declared.SetStep & Declared.PublishStep & Declared.RemoveStep & Declared.DoneStep>;
    type Emit = (event: Api.Event, topic?: Topic, cost?: Cost) => void;
    /** `isRead`: a loop receives the event too. */
    type Notify = (event: Api.Event, isRead: boolean) => void;
    /** The topic that a condition tests. */
    type Subject = { path: string; type: Api.TopicType; jsonText: boolean };
    type Failure = Api.Error & Wire.Rejection & { isFinal?: boolean };
    type Options = Api.Options & { WebSocket: SocketClass; timeout: number; renewSession: boolean; mayProbe: boolean };
    type SocketClass = new (url: string, protocols: string[]) => Socket;

    type Content = string | Uint8Array;

    /** Lines to send. The text has a mark in place of each raw value. */
    interface Line {
      text: string;
      raws: Uint8Array[];
    }

    /** As much of a WebSocket as the client uses. */
    interface Socket {
      onopen?: () => void;
      onerror?: (event: { message?: string }) => void;
      onclose?: () => void;
      binaryType?: string;
      onmessage?: (event: { data: Content | ArrayBuffer }) => void;
      send(data: Content): void;
      /** Only the library's socket for Node.js has this. */
      sendParts?(parts: Uint8Array[]): void;
      close(): void;
    }

    interface Topic {
      path: string;
      introduction: Declared.SubscribedEvent;
      handlers: Set<Handler>;
      /** Values up to here have arrived. */
      until?: Position;
      base?: Content;
      baseVersion?: Position;
      newest?: Declared.ValueEvent;
      /** The session is no longer subscribed to it, or has had a reset since. */
      hasEnded?: boolean;
    }

    /** An unfinished change of selections. */
    interface Change {
      begun?: Position;
      index?: Position;
      isCovered?: boolean;
      isDelivered?: boolean;
      isQuiet?: boolean;
      done?: (() => void)[];
    }

    interface Resume {
      secret: string;
      initial_missing: boolean;
    }

    /** A selector that is not a set. All its topics are at or below `root`; with `isPath`, only at it. */
    interface Member {
      root: string;
      isPath?: boolean;
      selects(path: string): boolean;
    }

    /** A call of `on`. */
    interface Route {
      number: number;
      members: Member[];
      handler: Handler;
    }

    /** What the flow control needs to know of an event. */
    interface Cost {
      bytes?: number;
      /** It belongs to the current values of a selection. */
      isCurrent?: boolean;
      /** The topic that keeps this value. */
      storedIn?: Topic;
      isSkippable?: boolean;
    }

    type Queued = Cost & { event: Api.Event; bytes: number; waived?: number };

    interface QueueEntry {
      parts: Queued[];
      time: number;
    }

    interface Outcome {
      index: Position;
      unchanged: boolean;
      reply?: Wire.Reply;
    }

    type QueueWorkers = import('../../../clients/javascript/src/services/worker.mjs').QueueWorkers;
    type LeaseStorage = import('node:async_hooks').AsyncLocalStorage<Lease>;

    interface Lease {
      id: string;
      receipt: string;
      length: number;
      /** When the command that began or last extended the lease was sent. */
      renewedAt: number;
      /** A stale receipt is expected, or has been logged. */
      isQuiet: boolean;
    }

    interface Sequels {
      /** The command is sent before those that wait, and is not repeated after a refusal. */
      isUrgent?: boolean;
      next?: (reply?: Wire.Reply) => Wire.Command | '' | undefined;
      timeout?: number;
      /** Called if a renewed session is refused this registration. */
      lost?(error: Api.Error): void;
      /** It repeats a registration of an earlier session. */
      isRestoring?: boolean;
    }

    interface Registered extends Pick<Sequels, 'lost'> {
      command: Wire.Command;
      group: string;
      selector: string;
      select: boolean;
    }

    type ReadSeries = (options: Declared.SeriesOptions) => Promise<Api.SeriesPage>;

    interface SeriesLoad {
      stop: AbortController;
      waiting: Api.TopicEvent[];
      done?: Promise<void>;
    }

    /** A command until it is answered for good. */
    interface Entry extends Sequels, Line {
      /** Under which it was sent last. */
      number: number;
      isExpired?: boolean;
      isPartlyApplied?: boolean;
      refused?: Wire.Refusal;
      answer: Promise<Outcome>;
      resolve(outcome: Outcome): void;
      reject(error: unknown): void;
    }

    type Lane = Record<'unsent' | 'sent', Set<Read>>;

    interface Read extends Line {
      number: number;
      lane: Lane;
      isLogin: unknown;
      timer: Timer;
      resolve(reply: Wire.ReadAnswer['reply']): void;
      reject(error: unknown): void;
    }
  }
}
