import { QuorateProvider, useSessionState } from 'quorate/react';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';

import { Online } from './Online';
import { Orders } from './Orders';
import { Prices } from './Prices';

async function ask<Answer>(method: string, path: string): Promise<Answer> {
  const response = await fetch(path, { method });
  if (!response.ok) throw new Error(response.statusText);
  return response.json();
}

function Market({ nodes, user }: { nodes: string[]; user: string }) {
  const token = () => ask<string>('POST', `/token?user=${encodeURIComponent(user)}`);
  return (
    <QuorateProvider url={nodes} token={token} silenceTimeout={15_000} reconnectTimeout={30_000}>
      <Header user={user} />
      <Prices />
      <Orders user={user} />
      <Online user={user} />
    </QuorateProvider>
  );
}

function Header({ user }: { user: string }) {
  const { status, error } = useSessionState();
  return (
    <>
      <header>
        <h1>Metal market</h1>
        <span role="status">{status === 'connected' ? `Live as ${user}` : status}</span>
      </header>
      {error && <p role="alert">{error.message}</p>}
    </>
  );
}

function Entrance() {
  return (
    <>
      <h1>Metal market</h1>
      <form>
        <label htmlFor="user">Your name</label>
        <input id="user" name="user" required pattern="[a-z0-9]{1,20}" title="Lower-case letters and digits" />
        <button>Enter</button>
      </form>
    </>
  );
}

const user = new URLSearchParams(location.search).get('user');
const nodes = await ask<string[]>('GET', '/nodes');
createRoot(document.getElementById('root')!).render(
  <StrictMode>{user ? <Market nodes={nodes} user={user} /> : <Entrance />}</StrictMode>,
);
