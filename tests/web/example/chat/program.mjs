// A user of the chat without a page, and what the cluster has stored.

import { connect } from '../../../../clients/javascript/quorate.mjs';

const { CHAT_PORT, QUORATE_BASE_PORT } = process.env;

/** @param {string} user */
export const ticketOf = async (user) => (await fetch(`http://127.0.0.1:${CHAT_PORT}/ticket?user=${user}`, { method: 'POST' })).json();

/** @param {string} user @param {(session: import('../../../../clients/javascript/quorate.mjs').Session) => Promise<unknown>} act */
export async function asProgram(user, act, ticket = () => ticketOf(user)) {
  const session = await connect(`http://127.0.0.1:${Number(QUORATE_BASE_PORT) + 3}`, { ticket });
  return act(session).finally(() => session.close());
}

/** The messages of one of Ann's rooms, each as `author: text`. @param {string} room */
export async function stored(room) {
  const { events } = await asProgram('ann', (session) => session.series(`rooms/${room}/messages`, { level: 'linearizable' }));
  return events.map(({ author, value }) => `${author.replace('chat:', '')}: ${value.text ?? 'a picture'}`);
}

/** Creates a room of Ann and Bob, and opens it on the given pages. @param {string} room */
export async function meet(room, visitors, others = []) {
  await asProgram('ann', async (session) => {
    for (const user of ['ann', 'bob', ...others]) await session.request('membership', { room, user, member: true });
  });
  for (const visitor of visitors) {
    await visitor.click(`#${room}`);
    await visitor.sees('This is the start of the room.');
  }
}
