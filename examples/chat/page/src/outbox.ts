// Messages wait in localStorage until the cluster has stored them. Each has a separate item, so tabs do not overwrite each other.

import type { Session, Step } from 'quorate';
import { useEffect, useState } from 'react';

import { explain, isTemporary, pause } from './calls';

export interface Outgoing {
  id: string;
  order: number;
  user: string;
  room: string;
  /** The message, or the file name of a picture. */
  text: string;
  /** The bytes of a picture, as text for localStorage. */
  base64?: string;
  firstTriedAt?: number;
  failure?: string;
}

/** The cluster keeps an idempotency key for at least ten minutes. A later repeat could store the message twice. */
const REPEAT_MS = 8 * 60_000;

const keyOf = ({ user, id }: Outgoing) => `outbox/${user}/${id}`;
/** The browser sends this event only to the other tabs. */
const notify = () => dispatchEvent(new Event('storage'));

function load(user: string): Outgoing[] {
  const items = Object.entries(localStorage).filter(([key]) => key.startsWith(`outbox/${user}/`));
  return items.map(([, json]) => JSON.parse(json)).sort((a, b) => a.order - b.order || a.id.localeCompare(b.id));
}

function save(message: Outgoing) {
  try {
    localStorage.setItem(keyOf(message), JSON.stringify(message));
  } catch {
    throw new Error('The outbox is full. Try again when the waiting messages have been sent.');
  }
  notify();
}

export function enqueue(message: Omit<Outgoing, 'id' | 'order'>) {
  save({ ...message, id: crypto.randomUUID(), order: (load(message.user).at(-1)?.order ?? 0) + 1 });
}

export function discard(message: Outgoing) {
  localStorage.removeItem(keyOf(message));
  notify();
}

function write(session: Session, { id, user, room, text, base64 }: Outgoing) {
  if (!base64) return session.append(`rooms/${room}/messages`, { text }, { idempotencyKey: id });
  // A picture has a separate topic, so that the history loads quickly.
  const steps: Step[] = [
    { set: `pictures/${room}/${user}/${id}`, value: Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0)) },
    { set: `rooms/${room}/messages`, value: { picture: id }, create: false },
  ];
  return session.transact(steps, { idempotencyKey: id });
}

/** Throws if the message must be tried again. */
async function attempt(session: Session, message: Outgoing) {
  const { firstTriedAt = Date.now() } = message;
  try {
    if (Date.now() - firstTriedAt > REPEAT_MS) throw new Error('Look for it in the room before you send it again.');
    save({ ...message, firstTriedAt });
    await write(session, message);
    discard(message);
  } catch (error) {
    if (isTemporary(error)) throw error;
    // An earlier attempt may have succeeded, although its answer was lost.
    const failure = `${message.firstTriedAt ? 'may not have been' : 'was not'} sent. ${explain(error as Error)}`;
    if (keyOf(message) in localStorage) save({ ...message, base64: undefined, failure });
  }
}

/**
 * Lists the user's messages, and sends one at a time while `session` is given, so that a retry cannot change their order.
 * Tabs need no lock: if two send the same message, its idempotency key lets the cluster store it once.
 */
export function useOutbox(user: string, session: Session | undefined) {
  const [messages, setMessages] = useState(() => load(user));
  const [isSending, setSending] = useState(false);
  useEffect(() => {
    const refresh = () => setMessages(load(user));
    addEventListener('storage', refresh);
    return () => removeEventListener('storage', refresh);
  }, [user]);
  useEffect(() => {
    const next = messages.find(({ failure }) => !failure);
    if (!session || !next || isSending) return;
    setSending(true);
    attempt(session, next).catch(() => pause(500)).then(() => setSending(false));
  }, [session, messages, isSending]);
  return messages;
}
