import { QuorateProvider } from 'quorate/react';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';

import { Chat } from './Chat';
import { NameForm } from './NameForm';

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

function Entrance() {
  return (
    <div className="entrance">
      <h1>Chat</h1>
      <NameForm label="Your name" action="Enter" submit={async (name) => location.assign(`?user=${name}`)} />
    </div>
  );
}

const user = new URLSearchParams(location.search).get('user');
const nodes = await ask<string[]>('GET', '/nodes');
createRoot(document.getElementById('root')!).render(
  <StrictMode>{user ? <Application nodes={nodes} user={user} /> : <Entrance />}</StrictMode>,
);
