import { usePresence, useSeries, useSession, useSessionState, useTopic, useTopics } from 'quorate/react';
import { useEffect, useState } from 'react';

import { Composer } from './Composer';
import { Members } from './Members';
import { Messages } from './Messages';
import { NameForm } from './NameForm';
import { Typing } from './Typing';
import { Unsent } from './Unsent';
import { setMember } from './calls';
import { useOnline } from './online';
import { useOutbox } from './outbox';

function Unread({ room, user }: { room: string; user: string }) {
  const { events, more } = useSeries(`rooms/${room}/messages`, { last: 50, keep: 50 });
  const { value: read = -1, loading } = useTopic<number>(`read/${user}/${room}`);
  const count = events.filter(({ id, author }) => id > read && author !== `chat:${user}`).length;
  return !loading && count > 0 && <span className="unread" title="Unread messages">{count}{more && events[0].id > read + 1 && '+'}</span>;
}

function Status({ user, isOnline }: { user: string; isOnline: boolean }) {
  const { status, error } = useSessionState();
  if (isOnline) return <p role="status">Live as {user}</p>;
  if (status === 'connecting' && !error) return <p role="status">Connecting…</p>;
  const text = status === 'closed' ? 'Your session was closed. Reload the page.' : 'Offline, or the connection is very slow. Your messages wait here.';
  return <p role="status" className="offline">{text}</p>;
}

export function Chat({ user }: { user: string }) {
  const session = useSession();
  const isOnline = useOnline();
  const unsent = useOutbox(user, isOnline ? session : undefined);
  const { values: lists, loading } = useTopics<string[]>('?rooms/.*/members');
  const online = usePresence('online', { user, value: true }).members.map((member) => member.user);
  const [room, setRoom] = useState(location.hash.slice(1));
  useEffect(() => history.replaceState(null, '', `#${room}`), [room]);
  const rooms = [...lists.keys()].map((path) => path.split('/')[1]).sort();
  const members = lists.get(`rooms/${room}/members`);
  const membership = session && members && { session, room, user };
  return (
    <>
      <nav>
        <h1>Chat</h1>
        <Status user={user} isOnline={isOnline} />
        {rooms.map((name) => (
          <button key={name} className="room" aria-current={name === room} onClick={() => setRoom(name)}>
            #{name} <Unread room={name} user={user} />
          </button>
        ))}
        {session && <NameForm label="New room" action="Create" submit={(name) => setMember({ session, room: name, user }, true).then(() => setRoom(name))} />}
      </nav>
      {membership ? (
        <>
          <section key={room} aria-label={room}>
            <h2>#{room}</h2>
            <Messages {...membership} />
            <Typing {...membership} />
            <Unsent messages={unsent} />
            <Composer {...membership} />
          </section>
          <Members key={`members/${room}`} membership={membership} members={members} online={isOnline ? online : undefined} />
        </>
      ) : (
        <section>
          <p className="entrance">{!loading && (rooms.length > 0 ? 'Choose a room.' : 'Create a room, or ask a member to add you.')}</p>
          <Unsent messages={unsent} />
        </section>
      )}
    </>
  );
}
