// Types of the console's pages about queues, views and locks.

/** `pages/queue-acts.mjs`. */
declare namespace Jobs {
  type Verb = 'Retry' | 'Run' | 'Drop';
}

/** `parts/lists.mjs`. */
declare namespace Lists {
  type Row = Record<string, unknown>;
  /** A live table of all pages of a query; `member` is the list in its answer. By default, each member of the rows has a column. */
  type Make = <Known = Row>(
    read: Context['read'], title: string, query: Answer.ListName, member: Answer.ListMember, columns?: Table.Column<Known>[],
  ) => HTMLElement;
}

declare namespace Answer {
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

  interface View {
    name: string;
    specification: string;
    principal: string;
    roles: string[];
    put: string;
    precedence: number;
    references: number;
    state: string;
  }

  interface Mapping {
    branch: string;
    rows: { filter: string; target: string }[];
  }

  /** A remote server, with the members of its definition. */
  interface Remote {
    name: string;
    addresses: string[];
    selector: string;
    branch: string;
    principal: string;
    credentials: string;
    position?: string;
    lineage?: string;
    topics: number;
    resets: number;
    link?: { state: string; since_ms: number; error: string };
    node?: string;
  }

  interface Lock {
    name: string;
    sequence: string;
    session: string;
    principal: string;
    node: string;
    scope: string;
    waiting: number;
  }

  interface To {
    list_jobs: Job[];
    queues: Queue[];
  }
}
