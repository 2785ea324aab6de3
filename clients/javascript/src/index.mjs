// What the package exports. `../quorate.d.ts` declares it.

export { QuorateError, Rejection } from './errors.mjs';
export { Session, connect } from './session.mjs';
export { below } from './topics/selectors.mjs';
