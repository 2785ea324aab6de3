// The check that the source of the client is what `quorate.d.ts` declares: a line here is an error if it is not.

import type * as Declared from '../../../clients/javascript/quorate.d.ts';
import type * as Source from '../../../clients/javascript/src/index.mjs';

type Fits<Type extends Wanted, Wanted> = Type;

export type Agreement = [
  Fits<keyof typeof Source, keyof typeof Declared>,
  Fits<keyof typeof Declared, keyof typeof Source>,
  Fits<typeof Source.connect, typeof Declared.connect>,
  Fits<typeof Source.below, typeof Declared.below>,
  Fits<keyof Source.Session, keyof Declared.Session>,
  Fits<Source.Session, Declared.Session>,
  Fits<keyof Source.QuorateError, keyof Declared.QuorateError>,
  Fits<Source.QuorateError, Declared.QuorateError>,
];
