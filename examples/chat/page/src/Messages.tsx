import type { SeriesEvent } from 'quorate';
import { useSeries, useTopic } from 'quorate/react';
import { useEffect, useRef, useState } from 'react';

import { Action } from './Action';
import { type Membership, type Message, explain } from './calls';

export function Messages(membership: Membership) {
  const { session, room, user } = membership;
  const { events, more, loadOlder, loading, error } = useSeries<Message>(`rooms/${room}/messages`, { last: 50 });
  const { value: read = -1 } = useTopic<number>(`read/${user}/${room}`);
  const [isAtEnd, setAtEnd] = useState(true);
  const latest = events.at(-1)?.id ?? -1;
  useEffect(() => {
    const markRead = () => {
      if (latest > read && isAtEnd && !document.hidden) session.set(`read/${user}/${room}`, latest).catch(console.warn);
    };
    markRead();
    document.addEventListener('visibilitychange', markRead);
    return () => document.removeEventListener('visibilitychange', markRead);
  }, [session, session.id, room, user, latest, read, isAtEnd]);
  const log = useRef<HTMLDivElement>(null);
  // The log is a reversed column, so its end is at 0, and earlier positions are negative.
  const showEnd = () => log.current?.scrollTo({ top: 0 });
  const isOwn = events.at(-1)?.author === `chat:${user}`;
  useEffect(() => {
    if (isOwn) showEnd();
  }, [latest, isOwn]);
  const start = events[0]?.id > 0 ? 'The history ends here. Earlier messages are no longer stored.' : 'This is the start of the room.';
  return (
    <>
      <div role="log" ref={log} aria-label="Messages" tabIndex={0} onScroll={({ currentTarget }) => setAtEnd(currentTarget.scrollTop > -10)}>
        <div>
          {more ? <Action text="Show earlier messages" call={() => loadOlder()} /> : !error && <small>{loading ? 'Loading…' : start}</small>}
          {events.map((event) => <Entry key={event.id} {...membership} event={event} />)}
          {error && <p role="alert">{explain(error)}</p>}
        </div>
      </div>
      {!isAtEnd && latest > read && <button onClick={showEnd}>Show new messages</button>}
    </>
  );
}

function Entry({ session, room, user, event: { id, author, time, value } }: Membership & { event: SeriesEvent<Message> }) {
  const name = author.replace(/^chat:/, '');
  const text = typeof value?.text === 'string' ? value.text : '';
  const picture = typeof value?.picture === 'string' && `pictures/${room}/${name}/${value.picture}`;
  return (
    <article>
      <b>{name}</b> <small>{time.toLocaleTimeString([], { timeStyle: 'short' })}</small>
      {text && <p>{text}</p>}
      {picture && <Picture path={picture} sender={name} remove={name === user ? () => session.remove(`>${picture}`) : undefined} />}
      {/^@bot([ ,:]|$)/.test(text) && <Answer path={`answers/${room}/${id}`} />}
    </article>
  );
}

function Answer({ path }: { path: string }) {
  const { value: answer } = useTopic<{ text: string; done: boolean }>(path);
  return <blockquote aria-busy={!answer?.done}><b>bot</b> {answer?.text}</blockquote>;
}

function Picture({ path, sender, remove }: { path: string; sender: string; remove?(): Promise<unknown> }) {
  const { value: bytes, loading } = useTopic(path);
  const [url, setUrl] = useState<string>();
  useEffect(() => {
    if (!(bytes instanceof Uint8Array)) return undefined;
    // Browsers detect the image format. The type keeps them from opening the bytes as a page.
    const created = URL.createObjectURL(new Blob([bytes.slice()], { type: 'image/png' }));
    setUrl(created);
    return () => URL.revokeObjectURL(created);
  }, [bytes]);
  if (!bytes || !url) return <div><small>{loading || bytes ? 'Loading a picture…' : 'The picture is no longer available.'}</small></div>;
  return (
    <>
      <img src={url} alt={`Picture from ${sender}`} />
      {remove && <Action text="Remove the picture" question="Remove this picture for everybody?" call={remove} />}
    </>
  );
}
