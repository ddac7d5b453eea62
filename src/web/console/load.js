// Turns the counters of /api/v1/load into a history of rates and latencies.

import {get} from './api.js';
import {sum} from './format.js';

export const HISTORY_MS = 5 * 60 * 1000;

/** Estimates a quantile from the counts of a histogram, whose last bucket has no upper bound. */
function quantile(share, bounds, counts) {
  let rank = share * sum(counts, count => count);
  if (rank === 0) return null;
  for (const [at, bound] of bounds.entries()) {
    const lower = bounds[at - 1] ?? 0;
    if (rank <= counts[at]) return lower + (bound - lower) * rank / counts[at];
    rank -= counts[at];
  }
  return bounds.at(-1);
}

/** Returns the cluster's rates between two responses. Instances that restarted or did not answer are left out. */
function ratesBetween(before, after) {
  const earlier = new Map(before.instances.map(instance => [instance.name, instance]));
  const pairs = after.instances.map(now => [earlier.get(now.name), now])
    .filter(([then, now]) => now.clock > then?.clock && now.requests >= then.requests);
  if (pairs.length === 0) return {};
  const rate = field => sum(pairs, ([then, now]) => (now[field] - then[field]) / (now.clock - then.clock));
  const counts = pairs[0][1].latency.map((_, at) => sum(pairs, ([then, now]) => now.latency[at] - then.latency[at]));
  const [median, p99] = [0.5, 0.99].map(share => quantile(share, after.latency_bounds, counts));
  return {requests: rate('requests'), errors: rate('errors'), median, p99};
}

/** Returns the function that loads a feed with `{instances, history}`. */
export function loadWithHistory() {
  let previous, history = [];
  return async () => {
    const response = await get('load');
    const at = Date.now();
    if (previous) history = [...history, {at, ...ratesBetween(previous, response)}];
    history = history.filter(point => at - point.at <= HISTORY_MS);
    previous = response;
    return {instances: new Map(response.instances.map(instance => [instance.name, instance])), history};
  };
}
