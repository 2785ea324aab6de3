import { QuorateProvider } from 'quorate/react';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';

import { Chat } from './Chat';
import { NAME, NAME_RULE, NameForm } from './NameForm';

async function ask<Answer>(method: string, path: string): Promise<Answer> {
  const response = await fetch(path, { method, signal: AbortSignal.timeout(10_000) });
  if (!response.ok) throw new Error(response.statusText);
  return response.json();
}

function Application({ nodes, user }: { nodes: string[]; user: string }) {
  const ticket = () => ask<string>('POST', `/ticket?user=${encodeURIComponent(user)}`);
  return (
    <QuorateProvider url={nodes} ticket={ticket} timeout={60_000} silenceTimeout={10_000} reconnectTimeout={10_000}>
      <Chat user={user} />
    </QuorateProvider>
  );
}

function Entrance({ isRefused }: { isRefused: boolean }) {
  return (
    <div className="entrance">
      <h1>Chat</h1>
      <NameForm label="Your name" action="Enter" submit={async (name) => location.assign(`?user=${name}`)} />
      {isRefused && <p role="alert">{NAME_RULE}</p>}
    </div>
  );
}

const user = new URLSearchParams(location.search).get('user');
const nodes = await ask<string[]>('GET', '/nodes');
createRoot(document.getElementById('root')!).render(
  <StrictMode>{user && NAME.test(user) ? <Application nodes={nodes} user={user} /> : <Entrance isRefused={user !== null} />}</StrictMode>,
);
