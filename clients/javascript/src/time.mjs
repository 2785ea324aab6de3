// Waiting, with and without a limit.

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @type {<T>(ms: number, promise: Promise<T>) => Promise<T | undefined>} */
export function within(ms, promise) {
  /** @type {Timer} */
  let timer;
  const limit = new Promise((resolve) => (timer = setTimeout(resolve, ms)));
  return Promise.race([promise, limit]).finally(() => clearTimeout(timer));
}
