// Types of the console's pages about security.

/** The folder `security`, and `pages/principals.mjs`. */
declare namespace Security {
  interface Principal {
    name: string;
    roles: string[];
    lockedBy?: string;
  }

  interface Rules {
    version: number;
    text: string;
    principals: Map<string, Principal>;
    /** The other rules, each as a role with its place, and permissions. */
    permissions: string[][];
  }

  interface Script {
    script: string;
    replaces?: boolean;
  }

  interface Difference {
    removed: string[];
    added: string[];
  }

  /** The version of the rules on which the operator's input is based. */
  interface Basis {
    /** Shows what has changed since, with a button that accepts it. */
    element: HTMLElement;
    compare: (now: Rules) => void;
    /** Returns the rules, and throws if they have changed. */
    confirmed: () => Promise<Rules>;
    /** Returns a sentence with the new version. `expected` is the version of a preview, by default that of the basis. */
    apply: (script: Script, expected?: number) => Promise<string>;
  }

  /** Brings the operator's input up to date with a newer version. */
  type Adopt = (before: Rules, now: Rules) => void;
  type MakeBasis = (context: Context, seen: Rules, adopt: Adopt) => Basis;
  type Open = (principal: Principal, rules: Rules) => void;

  interface Dialog {
    title: string;
    verb: string;
    typed?: string;
    content: Child;
    script: () => string;
    /** The sentence for a success. */
    done: () => string;
    adopt?: Adopt;
  }
}

declare namespace Answer {
  interface Revision {
    version: number;
    wall_time_ms: number;
    principal: string;
    replaces: boolean;
    script: string;
  }

  interface To {
    change_security: number | { version: number; warnings: string[] };
    decide: { permitted: boolean; rule: string; roles: string[] };
    security_revisions: { revisions: Revision[] };
    security_rules: { version: number; script: string; next?: number };
  }
}
