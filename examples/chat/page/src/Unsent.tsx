import { type Outgoing, discard } from './outbox';

export function Unsent({ messages }: { messages: Outgoing[] }) {
  return (
    <ul className="unsent" aria-label="Outbox">
      {messages.map((message) => (
        <li key={message.id}>
          {message.failure ? (
            <>
              <span role="alert">“{message.text}” to #{message.room} {message.failure}</span>
              <button onClick={() => discard(message)}>Dismiss</button>
            </>
          ) : (
            <small>Sending to #{message.room}: {message.text}</small>
          )}
        </li>
      ))}
    </ul>
  );
}
