import { Action } from './Action';
import { NameForm } from './NameForm';
import { type Membership, setMember } from './calls';

/** `online` is missing while the page cannot know who is online. */
export function Members({ membership, members, online }: { membership: Membership; members: string[]; online?: string[] }) {
  const leave = { text: 'Leave', question: `Leave #${membership.room}? When the last member leaves, the room and its messages are deleted.` };
  return (
    <aside>
      <h2>Members</h2>
      <ul>
        {members.map((user) => (
          <li key={user}>
            <span>{user} {online && (online.includes(user) ? <small className="online">online</small> : <small>away</small>)}</span>
            <Action
              {...(user === membership.user ? leave : { text: 'Remove', label: `Remove ${user}`, question: `Remove ${user} from #${membership.room}?` })}
              call={() => setMember({ ...membership, user }, false)}
            />
          </li>
        ))}
      </ul>
      <NameForm label="New member" action="Add" submit={(user) => setMember({ ...membership, user }, true)} />
    </aside>
  );
}
