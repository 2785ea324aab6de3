// Types of the console's pages about security.

/** `pages/principals.mjs`. */
type PrincipalActs = (
  apply: (script: string) => Promise<void>,
  rolesOf: (name: string) => string[] | undefined,
) => { element: HTMLElement; choose: (name: string) => void };

declare namespace Answer {
  interface Revision {
    version: number;
    wall_time_ms: number;
    principal: string;
    script: string;
  }

  interface To {
    change_security: number | { version: number; warnings: string[] };
    decide: { permitted: boolean; rule: string; roles: string[] };
    security_revisions: { revisions: Revision[] };
    security_rules: { version: number; script: string; next?: number };
  }
}
