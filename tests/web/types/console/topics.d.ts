// Types of the console's pages about topics.

/** `topics/plot.mjs`: a value of a topic, or an event of a time series. */
interface Timed {
  time: number;
  value: unknown;
  author?: string;
}

/** `topics/tree.mjs`. */
interface Branch {
  path: string;
  name?: string;
  level: number;
  parent?: Branch;
  children: Branch[];
  type?: Api.TopicType;
  size?: number;
  /** Its value on one line. */
  value?: string;
  /** The number of its topics, as text. */
  topics?: string;
  /** When the topics of its children may be counted again. */
  countAt?: number;
  /** How many pages of its children are shown. */
  pages: number;
  hasMore?: boolean;
  /** It is the row that reads more children of its parent. */
  isRest?: boolean;
  isBranch?: boolean;
  isOpen?: boolean;
  /** It has been in view during a read. */
  isRead?: boolean;
}

/** `topics/json.mjs`: a member of an object or array, and its JSON text. */
interface Member {
  name: string;
  text: string;
}

/** `topics/shell.mjs`: a value to set. With a version, the topic must still have it; with null, it must have no value. */
interface Draft {
  type: string;
  text: string;
  version?: Position | null;
}

/** `topics/watched.mjs`. */
interface LiveValue {
  path: string;
  value?: unknown;
  time: number;
  updates: number;
  counted: number;
  rate: number;
}

declare namespace Answer {
  interface Row {
    size?: number;
    path: string;
    /** The identifier of the topic. */
    topic: string;
    derived?: boolean;
    type: Api.TopicType;
    value?: unknown;
    version?: Position;
    properties?: Record<string, string>;
  }

  interface To {
    explain_topic: { wanted_by: { view: string; source: string }[] };
    fetch: { rows: Row[]; more: boolean };
    history: Wire.History;
    time_series: { events: { sequence: number; original?: number; timestamp_ms: number; author: string; value: unknown }[] };
  }
}
