import { useSession, useSessionState } from 'quorate/react';
import { useEffect, useState } from 'react';

const CHECK_MS = 3_000;

/**
 * Whether the cluster answers. The library is patient with a silent connection, which may only be slow, so the page asks too.
 * A linearizable read needs both the network and a quorum.
 */
export function useOnline() {
  const session = useSession();
  const { status } = useSessionState();
  const [isAnswered, setAnswered] = useState(true);
  useEffect(() => {
    const check = () => session?.read('ping', { level: 'linearizable', timeout: CHECK_MS }).then(() => setAnswered(true), () => setAnswered(false));
    const timer = setInterval(check, CHECK_MS);
    return () => clearInterval(timer);
  }, [session]);
  return status === 'connected' && isAnswered;
}
