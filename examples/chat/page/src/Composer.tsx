import { type ChangeEvent, type FormEvent, useRef, useState } from 'react';

import { useAction } from './Action';
import { TYPING_MS } from './Typing';
import type { Membership } from './calls';
import { enqueue } from './outbox';

async function encode(file: File) {
  if (file.size > 1_000_000) throw new Error('A picture can have at most 1 MB.');
  await createImageBitmap(file).catch(() => Promise.reject(new Error('The file is not a picture.')));
  const bytes = new Uint8Array(await file.arrayBuffer());
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

export function Composer({ session, room, user }: Membership) {
  const draft = `draft/${user}/${room}`;
  const [text, setText] = useState(sessionStorage.getItem(draft) ?? '');
  const { run, alert } = useAction();
  const announced = useRef(0);
  const chooser = useRef<HTMLInputElement>(null);

  function type(value: string) {
    setText(value);
    sessionStorage.setItem(draft, value);
    const isTyping = value !== '';
    if (isTyping && Date.now() - announced.current < TYPING_MS) return;
    announced.current = isTyping ? Date.now() : 0;
    // A late notice is worthless, so it is not repeated.
    session.publish(`rooms/${room}/typing/${user}`, isTyping, { timeout: TYPING_MS }).catch(() => {});
  }

  function submit(event: FormEvent) {
    event.preventDefault();
    run(async () => {
      if (text.trim()) enqueue({ user, room, text: text.trim() });
      type('');
    });
  }

  function attach({ target }: ChangeEvent<HTMLInputElement>) {
    for (const file of target.files ?? []) {
      const message = { user, room, text: file.name };
      const fail = (error: Error) => enqueue({ ...message, failure: `was not sent. ${error.message}` });
      run(() => encode(file).then((base64) => enqueue({ ...message, base64 })).catch(fail));
    }
    target.value = '';
  }

  return (
    <>
      {alert}
      <form onSubmit={submit}>
        <input aria-label="Message" placeholder="Write, or ask @bot" maxLength={10_000} value={text} onChange={({ target }) => type(target.value)} />
        <input ref={chooser} type="file" accept="image/png,image/jpeg,image/gif,image/webp" hidden onChange={attach} />
        <button type="button" onClick={() => chooser.current?.click()}>Picture</button>
        <button>Send</button>
      </form>
    </>
  );
}
