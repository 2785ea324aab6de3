import { useState } from 'react';

import { explain } from './calls';

/** The progress and the failure of a call that the user waits for. */
export function useAction() {
  const [isBusy, setBusy] = useState(false);
  const [failure, setFailure] = useState('');
  function run(call: () => Promise<unknown>) {
    setBusy(true);
    setFailure('');
    call().catch((error) => setFailure(explain(error))).finally(() => setBusy(false));
  }
  return { run, isBusy, alert: failure && <p role="alert">{failure}</p> };
}

/** A button that first asks its `question`, if it has one. */
export function Action({ text, label, question, call }: { text: string; label?: string; question?: string; call(): Promise<unknown> }) {
  const { run, isBusy, alert } = useAction();
  return (
    <>
      <button aria-label={label} disabled={isBusy} onClick={() => (!question || confirm(question)) && run(call)}>{isBusy ? 'Waiting…' : text}</button>
      {alert}
    </>
  );
}
