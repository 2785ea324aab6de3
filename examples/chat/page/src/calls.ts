import { QuorateError, type Session } from 'quorate';

export interface Membership {
  session: Session;
  room: string;
  user: string;
}

/** Other members write these values, so the page trusts no field. */
export type Message = { text?: unknown; picture?: unknown } | null;

export const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** The session has ended (0 and 2xx), the cluster is unavailable (50x), or the backend has not answered (60x). */
export function isTemporary(error: unknown) {
  if (!(error instanceof QuorateError)) return false;
  const { code, outcomeUnknown } = error;
  return outcomeUnknown || code === 0 || (code >= 200 && code < 300) || [502, 503, 504, 505, 506, 602, 603, 604].includes(code);
}

/** The library's messages are meant for developers, so users get these sentences instead. */
export function explain(error: Error) {
  if (isTemporary(error)) return 'The chat has not answered. Check the result when you are online.';
  if (error.name === 'PermissionDenied') return 'You are no longer a member of the room.';
  if (error.name === 'QuotaExceeded') return 'The room has no space for it. Members can remove their own pictures.';
  // The backend's reason follows the error code.
  return error.name === 'RequestRejected' ? error.message.replace(/^.*?\(605\): /, '') : error.message;
}

export async function setMember({ session, room, user }: Membership, member: boolean) {
  for (const end = Date.now() + 15_000; ; await pause(500)) {
    try {
      return await session.request('membership', { room, user, member }, { timeout: 10_000 });
    } catch (error) {
      if (!isTemporary(error) || Date.now() > end) throw error;
    }
  }
}
