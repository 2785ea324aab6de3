// The newest of many records, in the order of the log.

const RECORDS_MAX = 2000;

/** @template Content @returns {Records<Content>} */
export function records() {
  /** @type {Map<string, Kept<Content>>} */
  const found = new Map();
  const newestFirst = () => [...found.values()].sort((one, other) => other.order - one.order);
  return {
    newestFirst,
    /** `key` tells records of one position apart. Those without a position have their order in `record`. */
    add(position, record, key = `${position}`) {
      const [entry, place] = position?.split('.') ?? [];
      found.set(key, { order: Number(entry) * 65536 + Number(place), ...record, key, position });
      if (found.size > 2 * RECORDS_MAX) for (const old of newestFirst().slice(RECORDS_MAX)) found.delete(old.key);
    },
  };
}
