// The address after `#` says what is shown, as in `#topics?select=?a//&topic=a/b`: every view can be linked to.

/** The page and its parameters. */
export function route() {
  const [, page, query] = /^#?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * The address of a page; parameters without a value are left out.
 * @param {string | undefined} page @param {Params} parameters
 */
export const address = (page, parameters = {}) =>
  `#${page}?${new URLSearchParams(Object.entries(parameters).flatMap(([key, value]) => (value ? [[key, value]] : [])))}`.replace(/\?$/, '');

/** Changes some parameters of the page. If they are the same, the page is updated all the same. @param {Params} parameters */
export function change(parameters) {
  const now = route();
  const before = location.hash;
  location.hash = address(now.page, { ...now.parameters, ...parameters });
  if (location.hash === before) dispatchEvent(new HashChangeEvent('hashchange'));
}
