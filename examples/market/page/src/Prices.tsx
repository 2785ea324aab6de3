import { QuorateError, type Session, below } from 'quorate';
import { useSession, useTopics } from 'quorate/react';
import { useState } from 'react';

/** A node has failed under the request, or the backend is moving to another node. */
const TEMPORARY = ['RequestLost', 'RequestTimeout', 'NoHandler'];

/** A request is delivered at most once. The identifier makes it safe to send it again. */
async function buy(session: Session, metal: string) {
  const order = { id: crypto.randomUUID(), metal };
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await session.request('buy', order, { timeout: 5_000 });
    } catch (error) {
      if (attempt === 20 || !(error instanceof QuorateError && TEMPORARY.includes(error.name))) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
  }
}

export function Prices() {
  const { values: prices } = useTopics<number>(below('prices'));
  const session = useSession();
  const [failure, setFailure] = useState<Error>();
  const order = (metal: string) => session && buy(session, metal).then(() => setFailure(undefined), setFailure);
  const rows = [...prices].map(([path, price]) => ({ metal: path.slice('prices/'.length), price }));
  return (
    <section aria-label="Prices">
      <h2>Prices</h2>
      <table>
        <tbody>
          {rows.map(({ metal, price }) => (
            <tr key={metal}>
              <th scope="row">{metal}</th>
              <td>{price.toFixed(2)}</td>
              <td>
                <button aria-label={`Buy ${metal}`} onClick={() => order(metal)}>Buy</button>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {failure && <p role="alert">{failure.message}</p>}
    </section>
  );
}
