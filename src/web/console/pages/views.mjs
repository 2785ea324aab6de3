// Where topics come from besides their publishers: topic views, branch mappings and remote servers.

import { article } from '../parts/dom.mjs';
import { list } from '../parts/lists.mjs';

/** @type {MakePage} */
export const views = ({ read }) => ({
  element: article('Views', list(read, 'Topic views', 'views', 'views'), list(read, 'Branch mappings', 'branch_mappings', 'mappings'),
    list(read, 'Remote servers', 'remotes', 'remotes')),
});
