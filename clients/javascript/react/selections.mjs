// The values that components show. All components with the same selector share one subscription.

/** @type {Hooks.Snapshot} */
export const LOADING = { values: new Map(), loading: true };
/** @type {Hooks.Snapshot} */
export const NOTHING = { values: new Map(), loading: false };

/** @type {WeakMap<Api.Session, Selections>} */
const ofSession = new WeakMap();

/** @param {Api.Session} session */
export function selectionsOf(session) {
  const selections = ofSession.get(session) ?? new Selections(session);
  ofSession.set(session, selections);
  return selections;
}

/**
 * A value passes three stages. It *arrives*; it is *complete* when all events of its position have arrived; and it is
 * *shown* in a new snapshot, once for all positions that arrive together. So no render shows a part of a change.
 */
class Selections {
  /** @type {Map<string, Hooks.Selection>} */
  #bySelector = new Map();
  /** @type {Set<Hooks.Selection>} */
  #arrived = new Set();
  /** @type {Set<Hooks.Selection>} */
  #complete = new Set();
  #session;

  /** @param {Api.Session} session */
  constructor(session) {
    this.#session = session;
  }

  /** @param {string} selector */
  snapshot(selector) {
    return this.#bySelector.get(selector)?.snapshot;
  }

  /** @param {string} selector @param {() => void} notify */
  subscribe(selector, notify) {
    const selection = this.#bySelector.get(selector) ?? this.#select(selector);
    selection.listeners.add(notify);
    return () => {
      selection.listeners.delete(notify);
      // Later, since another component may take this one's place in the same render.
      queueMicrotask(() => {
        if (selection.listeners.size > 0 || this.#bySelector.get(selector) !== selection) return;
        this.#bySelector.delete(selector);
        selection.off?.();
      });
    };
  }

  /** @param {string} selector */
  #select(selector) {
    /** @type {Hooks.Selection} */
    const selection = { listeners: new Set(), changes: new Map(), values: new Map(), loading: true, snapshot: LOADING };
    this.#bySelector.set(selector, selection);
    /** @param {string} path @param {unknown} value */
    const receive = (path, value) => {
      selection.changes.set(path, value);
      if (this.#arrived.size === 0) this.#session.whenConsistent(() => this.#commit());
      this.#arrived.add(selection);
    };
    /** @param {Api.Error} [error] */
    const settle = (error) => {
      Object.assign(selection, { loading: false, error });
      this.#showSoon(selection);
    };
    try {
      selection.off = this.#session.on(selector, receive, settle, settle);
    } catch (error) {
      settle(/** @type {Api.Error} */ (error));
    }
    return selection;
  }

  #commit() {
    for (const selection of this.#arrived) {
      for (const [path, value] of selection.changes) {
        if (value === undefined) selection.values.delete(path);
        else selection.values.set(path, value);
      }
      selection.changes.clear();
      if (!selection.loading) this.#showSoon(selection);
    }
    this.#arrived.clear();
  }

  /** @param {Hooks.Selection} selection */
  #showSoon(selection) {
    if (this.#complete.size === 0) queueMicrotask(() => this.#show());
    this.#complete.add(selection);
  }

  #show() {
    const selections = [...this.#complete];
    this.#complete.clear();
    for (const selection of selections) {
      selection.snapshot = { values: new Map(selection.values), loading: false, error: selection.error };
    }
    for (const { listeners } of selections) for (const notify of listeners) notify();
  }
}
