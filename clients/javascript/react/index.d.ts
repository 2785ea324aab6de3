// Types of `quorate/react`.

import type { ReactElement, ReactNode } from 'react';

import type { Options, QuorateError, SeriesPage, Session, TokenSource, Value } from 'quorate';

export interface ProviderProps extends Omit<Options, 'ticket'> {
  /** The addresses of one or more nodes, by default the server of the page. A change opens a new session. */
  url?: string | string[];
  /** Only a function, because each session needs a new ticket. */
  ticket?: TokenSource;
  children?: ReactNode;
}

/** Keeps a session open for the hooks below it. To log in as another user, give it another `key`. */
export function QuorateProvider(props: ProviderProps): ReactElement;

export interface SessionState {
  /**
   * `connecting`: there is no session yet. `reconnecting`: the session is moving to another node, or is being
   * renewed. `closed`: the credentials were refused, or the session was closed; no new one is opened.
   */
  status: 'connecting' | 'connected' | 'reconnecting' | 'closed';
  /** Why the last session has ended, or the last attempt has failed. */
  error?: Error;
}

export function useSessionState(): SessionState;

/** The session, for `set`, `request` and the like. Undefined while the status is `connecting` or `closed`. */
export function useSession(): Session | undefined;

export interface Loading {
  /** The current values have not arrived yet. */
  loading: boolean;
  /** Why the subscription was refused. */
  error?: QuorateError;
}

/** The value of one topic, undefined if there is none. Without a path, nothing is subscribed. */
export function useTopic<Type = Value>(path: string | undefined): Loading & { value: Type | undefined };

/** The values of the topics that match a selector, by path. Without a selector, nothing is subscribed. */
export function useTopics<Type = Value>(selector: string | undefined): Loading & { values: ReadonlyMap<string, Type> };

export interface Series<Type = Value> extends Loading, SeriesPage<Type> {
  /** Adds earlier events, by default as many as `last`. `more` says whether there are any. */
  loadOlder(count?: number): Promise<void>;
}

/** The `last` events of a time series (default: 50), and then new ones and edits, up to `keep` events (default: 1,000). */
export function useSeries<Type = Value>(path: string | undefined, options?: { last?: number; keep?: number }): Series<Type>;

/** A session that is online. A user with two open pages has two. */
export interface Member<Type = Value> {
  user: string;
  session: string;
  value: Type;
}

/**
 * Who is online in a branch. With `own`, this session is a member too: it keeps the topic `BRANCH/USER/SESSION` with the
 * JSON value `own.value`, until the component is unmounted or the session ends.
 */
export function usePresence<Type = Value>(
  branch: string,
  own?: { user: string; value: Type },
): Loading & { members: readonly Member<Type>[] };
