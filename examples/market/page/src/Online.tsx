import { usePresence } from 'quorate/react';

export function Online({ user }: { user: string }) {
  const { members, error } = usePresence('online', { user, value: true });
  // A user with two windows is a member twice.
  const users = [...new Set(members.map((member) => member.user))].sort();
  return (
    <section aria-label="Online">
      <h2>Online</h2>
      {error && <p role="alert">{error.message}</p>}
      <ul>
        {users.map((name) => <li key={name}>{name}</li>)}
      </ul>
    </section>
  );
}
