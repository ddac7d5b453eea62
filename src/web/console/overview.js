// The view Overview: health, charts, the topology, and placement work.

import {lineChart} from './chart.js';
import {h, render} from './dom.js';
import {watchAll} from './feed.js';
import {bytes, compact, count, duration, knownSum, sum} from './format.js';
import {healthOf, isDown, membersOf} from './health.js';
import {HISTORY_MS} from './load.js';
import {topology} from './topology.js';
import {badge, empty, meter, muted, panel, segments, table} from './widgets.js';

/** Larger clusters are drawn in the compact form at first. */
const DETAILED_INSTANCES_MAX = 24;
const MINUTE_MS = 60 * 1000;

/** The server's messages have commands between backticks. */
const withCode = text => text.split(/`([^`]*)`/).map((part, at) => at % 2 ? h('code', part) : part);

function healthBanner(feed) {
  const {tone, text, advice, others} = healthOf(feed);
  const lowered = advice => advice ? `: ${advice[0].toLowerCase()}${advice.slice(1)}.` : '.';
  const notes = [...others.map(it => it.text + lowered(it.advice)),
    ...(feed.value?.warnings ?? []).map(warning => `Note: ${warning}.`)];
  return h(`section.health.${tone}`, {'aria-label': 'Health'}, h(`span.dot.${tone}`),
    h('div', h('p', {role: 'status'}, h('strong', text), lowered(advice)),
      notes.length > 0 && h('ul', notes.map(note => h('li', withCode(note))))));
}

function figures(status) {
  const members = membersOf(status);
  const up = instances => instances.filter(it => it.state === 'Online' && !isDown(it)).length;
  const voters = members.filter(instance => instance.voter);
  const buckets = sum(status.replicasets, it => it.buckets);
  const figure = (title, value, rest) => h('div', h('dt', title), h('dd', value, ' ', muted(rest)));
  return h('dl.figures',
    figure('Instances online', count(up(members)), `of ${count(members.length)}`),
    figure('Raft leader', status.leader ?? 'none', `· ${up(voters)} of ${voters.length} voters up`),
    figure('Buckets served', count(Math.max(0, buckets - status.unserved_buckets)), `of ${count(buckets)}`),
    figure('Memory of masters', bytes(knownSum(status.replicasets, it => it.memory_used)),
      `of ${bytes(sum(status.replicasets, it => it.memory))}`));
}

function historyPanel(title, feed, format, lines) {
  if (feed.error?.code === 'ACCESS_DENIED') return panel(title, null, empty('Charts need the role pg_monitor.'));
  const history = feed.value?.history ?? [];
  const now = history.at(-1)?.at ?? Date.now();
  const minutes = Math.max(1, Math.ceil((now - (history[0]?.at ?? now)) / MINUTE_MS));
  const span = Math.min(HISTORY_MS, minutes * MINUTE_MS);
  const series = lines.map(([name, field, tone]) => ({name, tone, values: history.map(point => point[field])}));
  const legend = series.map(({name, tone, values}) =>
    h('span', h(`span.swatch.${tone}`), `${name} `, h('strong', format(feed.error ? null : values.at(-1)))));
  return panel(title, h('p.legend', legend), lineChart({
    label: `${title}, over time`,
    xs: history.map(point => point.at),
    series,
    domain: [now - span, now],
    ends: [`${span / MINUTE_MS} min ago`, 'now'],
    format,
    describe: at => new Date(history[at].at).toLocaleTimeString('en-GB'),
  }));
}

function placement({work, moves}) {
  const progress = ({name, bytes_done, bytes_total}) => bytes_total > 0
    ? h('div.memory', meter(bytes_done, bytes_total, name), muted(`${bytes(bytes_done)} of ${bytes(bytes_total)}`))
    : null;
  return work.length + moves.length > 0 && h('div.columns', {'data-key': 'placement'},
    work.length > 0 && panel('Placement work', null, table(work, [
      ['Work', it => [it.name, ' ', it.waits && badge('waiting', 'warn')]],
      ['Progress', progress],
      ['Ends in', it => duration(it.ends_in_s), 'number'],
      ['Reason', it => it.why, 'wide'],
    ], {key: it => it.name})),
    moves.length > 0 && panel('Bucket moves', null, table(moves, [
      ['Move', it => `${it.from} → ${it.to}`],
      ['Tier', it => it.tier],
      ['Buckets', it => `${it.first_bucket}–${it.last_bucket}`],
      ['Phase', it => [badge(it.phase, it.trouble == null ? '' : 'warn'), ' ', it.trouble], 'wide'],
    ], {key: it => it.id})));
}

export function show(root, {status, load, signal}) {
  let form, filter = '';
  const topologyPanel = value => {
    const isLarge = membersOf(value).length > DETAILED_INSTANCES_MAX;
    const shown = form ?? (isLarge && !filter ? 'Compact' : 'Detailed');
    const oninput = event => { filter = event.target.value.trim(); draw(); };
    const tools = isLarge && h('div.tools',
      h('input', {type: 'search', placeholder: 'Name, zone or address', 'aria-label': 'Filter instances', oninput}),
      segments('Form', ['Compact', 'Detailed'], shown, chosen => { form = chosen; draw(); }));
    return panel('Topology', tools,
      topology({status: value, load: load.value?.instances}, {isCompact: shown === 'Compact', filter}));
  };
  const content = value => h('div.stack',
    figures(value),
    h('div.columns',
      historyPanel('Requests per second', load, compact, [['all', 'requests', 'accent'], ['failed', 'errors', 'bad']]),
      historyPanel('Latency', load, duration, [['median', 'median', 'accent'], ['p99', 'p99', 'second']])),
    placement(value),
    topologyPanel(value));
  const draw = () => render(root, healthBanner(status),
    status.value && h(`div.${status.error ? 'stale' : ''}`, content(status.value)));
  watchAll(signal, [status, load], draw);
}
