import { below } from 'quorate';
import { useTopics } from 'quorate/react';

interface Order {
  metal: string;
  price: number;
  time: number;
}

export function Orders({ user }: { user: string }) {
  const { values: orders, loading, error } = useTopics<Order>(below(`orders/${user}`));
  const newestFirst = [...orders].sort(([, left], [, right]) => right.time - left.time);
  return (
    <section aria-label="Your orders">
      <h2>Your orders</h2>
      {error && <p role="alert">{error.message}</p>}
      {!loading && !error && orders.size === 0 && <p>You have not bought anything yet.</p>}
      <table>
        <tbody>
          {newestFirst.map(([path, { metal, price, time }]) => (
            <tr key={path}>
              <th scope="row">{metal}</th>
              <td>{price.toFixed(2)}</td>
              <td>{new Date(time).toLocaleTimeString()}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
