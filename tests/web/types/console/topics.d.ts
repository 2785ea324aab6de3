// Types of the console's pages about topics.

/** `parts/plot.mjs`: a value of a topic, or an event of a time series. */
interface Timed {
  time: number;
  value: unknown;
  author?: string;
}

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

declare namespace Answer {
  interface Row {
    size?: number;
    path: string;
    type: Api.TopicType;
    value?: unknown;
    version?: Position;
    properties?: Record<string, string>;
  }

  interface To {
    fetch: { rows: Row[]; more: boolean };
    history: Wire.History;
    time_series: { events: { sequence: number; original?: number; timestamp_ms: number; author: string; value: unknown }[] };
  }
}
