// The picture of the cluster: tiers, their replicasets, and the instances of each.

import {h} from './dom.js';
import {byName, bytes, count, duration, groupBy, knownSum, plural, sum} from './format.js';
import {MEMORY_WARNING, isDown, isInSync, membersOf} from './health.js';
import {badge, dialog, facts, meter, muted} from './widgets.js';

const pairs = map => Object.entries(map).map(([name, value]) => `${name}=${value}`).join(', ');
const zoneOf = instance => Object.values(instance.failure_domain).join(' / ');
const usage = (used, size) => used == null ? '–' : `${bytes(used)} of ${bytes(size)}`;

/** Returns `[text, tone]` for an instance that is not working normally. */
function problemOf(instance, status) {
  if (isDown(instance)) return [instance.state === 'Offline' ? 'offline' : 'no answer', 'bad'];
  if (instance.raft_error != null) return ['blocked', 'bad'];
  if (instance.memory_full) return ['memory full', 'bad'];
  if (instance.state === 'Joining') return ['joining', 'warn'];
  if (instance.leaving) return ['leaving', 'warn'];
  if (instance.role === 'replica' && !isInSync(instance, status)) return ['not in sync', 'warn'];
  return null;
}

function raftRoleOf(instance, status) {
  return instance.name === status.leader ? 'leader' : instance.voter ? 'voter' : null;
}

function showDetails(instance, {status, load}) {
  const figures = load?.get(instance.name) ?? {};
  dialog(`Instance ${instance.name}`, facts([
    ['State', problemOf(instance, status)?.[0] ?? 'online'],
    ['Role', `${instance.role} of ${instance.replicaset}`],
    ['Raft', raftRoleOf(instance, status) ?? 'learner'],
    ['Tier', instance.tier],
    ['Address', instance.address],
    ['Failure domain', pairs(instance.failure_domain)],
    ['Labels', pairs(instance.labels)],
    ['Memory', figures.memory && usage(figures.memory_used, figures.memory)],
    ['Replication lag', figures.replication_lag == null ? null : duration(figures.replication_lag)],
    ['Raft entries behind', count(instance.log_behind)],
    ['Version', instance.build],
    ['Problem', instance.raft_error ?? instance.connection_error ?? figures.error],
  ]));
}

/** The symbol of an instance: filled for a master, with a mark for a voter. */
function symbol(instance, status) {
  const tone = problemOf(instance, status)?.[1] ?? 'good';
  return h(`span.node.${tone}.${instance.master ? 'master' : ''}.${instance.voter ? 'voter' : ''}`);
}

function instanceRow(instance, cluster) {
  const {status, load} = cluster;
  const problem = problemOf(instance, status);
  const raft = raftRoleOf(instance, status);
  const lag = load?.get(instance.name)?.replication_lag;
  return h('button.instance', {'data-key': instance.name, onclick: () => showDetails(instance, cluster)},
    symbol(instance, status), h('strong', instance.name), muted(instance.role),
    raft && badge(raft, raft === 'leader' ? 'accent' : ''),
    problem && badge(...problem),
    h('span.aside', [
      zoneOf(instance),
      !problem && lag != null && `lag ${duration(lag)}`,
      instance.log_behind > 0 && `${count(instance.log_behind)} behind`,
    ].filter(Boolean).join(' · ')));
}

function instanceTile(instance, cluster) {
  const {status} = cluster;
  const label = [instance.name, instance.role, raftRoleOf(instance, status), zoneOf(instance)].filter(Boolean);
  const attributes = {title: label.join(', '), 'aria-label': label.join(', ')};
  return h('button.tile', {...attributes, onclick: () => showDetails(instance, cluster)}, symbol(instance, status));
}

function memoryMeter({name, memory, memory_used}) {
  return meter(memory_used, memory, `Memory of ${name}`, memory_used > MEMORY_WARNING * memory ? 'warn' : '');
}

function card(replicaset, cluster) {
  return h('div.replicaset', {'data-key': replicaset.name},
    h('div.spread', h('h4', replicaset.name), muted(plural(replicaset.buckets, 'bucket'))),
    replicaset.members.map(instance => instanceRow(instance, cluster)),
    h('div.memory', muted('Memory'), memoryMeter(replicaset), muted(usage(replicaset.memory_used, replicaset.memory))));
}

function smallCard(replicaset, cluster) {
  return h('div.replicaset.small', {'data-key': replicaset.name},
    h('div.spread', h('h4', {title: replicaset.name}, replicaset.name),
      h('span.tiles', replicaset.members.map(instance => instanceTile(instance, cluster)))),
    memoryMeter(replicaset));
}

function tier(name, replicasets, cluster, isCompact) {
  const needsAttention = ({members}) => members.some(instance => problemOf(instance, cluster.status));
  const large = replicasets.filter(replicaset => !isCompact || needsAttention(replicaset));
  const small = replicasets.filter(replicaset => !large.includes(replicaset));
  const totals = [
    plural(replicasets.length, 'replicaset'),
    plural(sum(replicasets, it => it.members.length), 'instance'),
    `${bytes(knownSum(replicasets, it => it.bytes))} of data`,
  ];
  return h('div.tier', {'data-key': name},
    h('div.tier-title', h('h3', `Tier ${name}`), muted(totals.join(' · '))),
    h('div.cards', large.map(replicaset => card(replicaset, cluster))),
    h('div.cards.small', small.map(replicaset => smallCard(replicaset, cluster))));
}

/** Draws `{status, load}`. The compact form shows in full only the replicasets that need attention. */
export function topology(cluster, {isCompact, filter}) {
  const members = groupBy(membersOf(cluster.status).sort(byName), instance => instance.replicaset);
  const matches = it => [it.name, it.replicaset, it.tier, it.address, zoneOf(it)]
    .some(text => text.toLowerCase().includes(filter.toLowerCase()));
  const replicasets = cluster.status.replicasets
    .map(replicaset => ({...replicaset, members: members.get(replicaset.name) ?? []}))
    .filter(replicaset => replicaset.members.some(matches))
    .sort(byName);
  const tiers = [...groupBy(replicasets, replicaset => replicaset.tier)];
  const legend = [['good.master', 'master'], ['good', 'replica'], ['good.voter', 'Raft voter']];
  return [
    tiers.map(([name, ofTier]) => tier(name, ofTier, cluster, isCompact)),
    tiers.length === 0 && h('p.empty', 'No instance matches the filter.'),
    isCompact && h('p.legend', legend.map(([kind, text]) => h('span', h(`span.node.${kind}`), text)),
      h('span', 'The bar shows the memory in use.')),
  ];
}
