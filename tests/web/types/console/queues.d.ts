// Types of the console's pages about queues.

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

  interface To {
    list_jobs: Job[];
    queues: Queue[];
  }
}
