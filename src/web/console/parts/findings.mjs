// The reasons why a client may receive no messages, as sentences.

import { clock, count, counted } from './dom.mjs';

/** Subscriptions that are named in one finding. */
const NAMED_MAX = 3;

/** @param {Answer.Disconnection} ended */
export const reasonOf = ({ reason, refusal }) => (refusal ? `${reason}, after a refusal: ${refusal}` : reason);

/** @param {Answer.Subscription[]} some */
function named(some) {
  const names = some.slice(0, NAMED_MAX).map(({ filter }) => `“${filter}”`).join(', ');
  return some.length > NAMED_MAX ? `${names} and ${some.length - NAMED_MAX} more` : names;
}

/** @param {Answer.Explained} explained @returns {Generator<Finding>} */
function* ofSubscriptions({ subscriptions, subscription_count: total, disconnected_at_ms: awaySince }) {
  const selecting = subscriptions.filter((one) => one.selects);
  if (!selecting.length && total === subscriptions.length) yield ['bad', 'The client has no subscriptions.'];
  // The figures below $SYS are no topics.
  const ofTopics = selecting.filter(({ filter }) => !filter.startsWith('$SYS/'));
  const denied = ofTopics.filter((one) => one.access === 'none');
  if (denied.length) yield ['bad', `The rules let the client read nothing that matches ${named(denied)}. It needs READ_TOPIC.`];
  const allowed = ofTopics.filter((one) => one.access !== 'none');
  const partial = allowed.filter(({ topics }) => topics && (topics.readable ?? Infinity) < topics.matching);
  if (partial.length) yield ['warning', `The rules withhold topics that match ${named(partial)}.`];
  const divided = allowed.filter((one) => one.access === 'some' && !partial.includes(one));
  if (divided.length) {
    yield ['warning', `A rule forbids a part of the branch of ${named(divided)}, so messages may be withheld. Check a topic below to see the rule.`];
  }
  if (allowed.some((one) => !one.access)) yield ['warning', 'The rules were not checked. You need VIEW_SECURITY to see what the client may read.'];
  if (total > subscriptions.length) yield ['warning', `Only the first ${count(subscriptions.length)} of ${count(total)} subscriptions were checked.`];
  const empty = allowed.filter(({ access, topics }) => access !== 'some' && topics?.matching === 0 && !topics.is_cut);
  if (empty.length) {
    yield ['warning', `No stored topic that you may read matches ${named(empty)}. Check the spelling, unless these messages are not retained.`];
  }
  const unqueued = allowed.filter((one) => one.qos === 0);
  if (awaySince && unqueued.length) yield ['warning', `Messages for ${named(unqueued)} are not queued, because the QoS is 0.`];
}

/** @param {Answer.Refusal} refusal @returns {Finding} */
function ofRefusal({ at_ms: at, text, filter, rules_have_changed: isOutdated }) {
  const remedy = filter && 'The client gets nothing for this filter until it subscribes again';
  if (!isOutdated) return [filter ? 'bad' : 'warning', `Refused at ${clock(at)}: ${text}.${remedy ? ` ${remedy}, after you have removed the cause.` : ''}`];
  return ['warning', `${remedy || 'A refused request has no effect until the client repeats it'}, even if the rules now allow it. `
    + `Refused at ${clock(at)}, under earlier rules: ${text}.`];
}

/**
 * The most serious come first. Whatever could not be checked is a finding too.
 * @param {Answer.Explained} explained @param {Activity} activity @returns {Finding[]}
 */
export function findings(explained, { connection, previous }) {
  const { disconnected_at_ms: awaySince, queue } = explained;
  /** @type {Finding[]} */
  const found = [];
  if (awaySince) found.push(['bad', `The client has been disconnected since ${clock(awaySince)}.`]);
  else if (!connection) found.push(['warning', 'The node of this session has not confirmed the connection. The node may have stopped.']);
  found.push(...ofSubscriptions(explained));
  if (queue?.has_overflowed) found.push(['warning', 'The queue has overflowed. Messages that did not fit are kept only until the log is purged.']);
  // A node of an earlier version reports only the last refusal.
  found.push(...(connection?.refusals ?? (connection?.refusal ? [connection.refusal] : [])).map(ofRefusal));
  if (connection && previous) {
    if (connection.in_flight && connection.in_flight === previous.in_flight && connection.messages_sent === previous.messages_sent) {
      found.push(['warning', `The client is not acknowledging ${counted(connection.in_flight, 'message')}. Delivery stops when too many are unacknowledged.`]);
    } else if ([connection, previous].every((one) => one.waiting_events === null) || (previous.waiting_events && connection.events === previous.events)) {
      found.push(['warning', 'The client is behind: events are waiting for it on the node.']);
    }
  }
  return found.length ? found : [['good', 'No obstacle to delivery was found. Check a topic below to learn more.']];
}

/** @param {string} path @param {Answer.TopicCheck} check @returns {Finding[]} */
export function topicFindings(path, { is_subscribed: isSubscribed, is_readable: isReadable, rule, exists }) {
  /** @type {Finding[]} */
  const found = [isSubscribed ? ['good', `The client subscribes to “${path}”.`] : ['bad', `No subscription of the client matches “${path}”.`]];
  if (isReadable === null) found.push(['quiet', 'You need VIEW_SECURITY to see whether it may read this topic.']);
  else found.push(isReadable ? ['good', `It may read this topic (${rule}).`] : ['bad', `It may not read this topic (${rule}).`]);
  if (exists === false) found.push(['warning', 'No topic is stored at this path.']);
  return found;
}
