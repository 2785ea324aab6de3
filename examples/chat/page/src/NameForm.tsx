import type { FormEvent } from 'react';

import { useAction } from './Action';

export const NAME = /^[a-z0-9]{1,20}$/;
export const NAME_RULE = 'A name has 1 to 20 lower-case letters and digits.';

export function NameForm({ label, action, submit }: { label: string; action: string; submit(name: string): Promise<unknown> }) {
  const { run, isBusy, alert } = useAction();
  function send(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    const form = event.currentTarget;
    run(() => submit(String(new FormData(form).get('name'))).then(() => form.reset()));
  }
  return (
    <>
      <form onSubmit={send}>
        <input name="name" aria-label={label} placeholder={label} required pattern={NAME.source} title={NAME_RULE} readOnly={isBusy} />
        <button disabled={isBusy}>{isBusy ? 'Waiting…' : action}</button>
      </form>
      {alert}
    </>
  );
}
