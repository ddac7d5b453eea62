// Derives the cluster's problems from `status` (docs/status.md), each with the action that solves it.

import {names, plural} from './format.js';

/** The share of `memtx_memory` from which a replicaset counts as nearly full. */
export const MEMORY_WARNING = 0.9;

const namesOf = items => names(items.map(item => item.name));
const verb = (items, one, many) => items.length === 1 ? one : many;
const bad = (text, advice) => ({tone: 'bad', text, advice});
const warn = (text, advice) => ({tone: 'warn', text, advice});

export const membersOf = status => status.instances.filter(instance => instance.state !== 'Expelled');

/** Whether an instance is down. Without a leader `state` is not updated, so a failed connection counts too. */
export const isDown = instance => instance.state === 'Offline' || instance.connection_error != null;

export function isInSync(instance, status) {
  return status.replicasets.some(({name, in_sync}) => name === instance.replicaset && in_sync.includes(instance.name));
}

function noLeader(members) {
  const voters = members.filter(instance => instance.voter);
  const down = voters.filter(isDown);
  const cause = down.length > 0
    ? `${namesOf(down)} ${verb(down, 'does', 'do')} not answer`
    : `no majority of ${namesOf(voters)} answers`;
  return bad(`The cluster has no Raft leader, because ${cause}`,
    'start the missing voters, or run “picodata recover” if they are lost for good');
}

function stuck({name, raft_error}) {
  if (/\bdisk\b/.test(raft_error)) return bad(`${name} cannot write to its disk`, 'free space in its data_dir');
  return bad(`${name} is blocked (${raft_error})`, 'check its log');
}

function* outages(status, members) {
  // A blocked instance comes first, because it may be the reason why there is no leader.
  yield* members.filter(instance => instance.raft_error != null).map(stuck);
  if (status.leader == null) yield noLeader(members);
  if (status.leader != null && status.unserved_buckets > 0) {
    const more = status.unserved.length > 1 ? `, and ${plural(status.unserved.length - 1, 'more replicaset')}` : '';
    yield status.unserved.length > 0
      ? bad(status.unserved[0] + more, 'start the instances that hold them')
      : bad('No replicaset owns the buckets yet', 'start enough instances for one complete replicaset');
  }
  const full = members.filter(instance => instance.memory_full);
  if (full.length > 0) {
    yield bad(`${namesOf(full)} ${verb(full, 'is', 'are')} out of memory`,
      'delete rows, raise memtx_memory or add a replicaset');
  }
  if (status.differs.length > 0) {
    yield bad(`The schema differs on ${status.differs[0]}`, 'undo the manual change in Tarantool');
  }
}

function* risks(status, members) {
  const down = members.filter(isDown);
  if (status.leader != null && down.length > 0) {
    const them = verb(down, 'it', 'them');
    yield warn(`${namesOf(down)} ${verb(down, 'is', 'are')} offline`,
      `restart ${them}, or expel ${them} if lost for good`);
  }
  const stuck = status.transactions_in_doubt.find(doubt => doubt.error != null);
  if (stuck) yield warn(`A commit is stuck on ${stuck.instance} (${stuck.error})`, 'free disk space or memory');
  const doubts = status.transactions_in_doubt.filter(doubt => doubt.error == null);
  if (doubts.length > 0) {
    yield warn(`${plural(doubts.length, 'transaction')} ${verb(doubts, 'is', 'are')} in doubt`,
      `bring back a master of ${names([...new Set(doubts.map(doubt => doubt.home))])}`);
  }
  for (const move of status.moves.filter(move => move.trouble != null)) {
    yield warn(`A move from ${move.from} to ${move.to} is blocked (${move.trouble})`, 'remove the cause');
  }
  const tight = status.replicasets.filter(({memory, memory_used}) => memory && memory_used > MEMORY_WARNING * memory);
  if (tight.length > 0) {
    yield warn(`${namesOf(tight)} ${verb(tight, 'has', 'have')} little memory left`,
      'raise memtx_memory or add a replicaset');
  }
  const behind = members.filter(it => it.role === 'replica' && !isDown(it) && !isInSync(it, status));
  if (behind.length > 0) {
    yield warn(`${namesOf(behind)} ${verb(behind, 'is', 'are')} not in sync`,
      'wait for replication to catch up before you stop a master');
  }
}

/** Returns `{tone, label, text, advice, others}`: the most serious problem, and the remaining ones. */
export function healthOf({value: status, error}) {
  if (error) return {...bad(error.message, error.hint), label: 'No answer', others: []};
  if (!status) return {tone: '', label: 'Loading', text: 'Loading the status', others: []};
  const members = membersOf(status);
  const [first, ...others] = [...outages(status, members), ...risks(status, members)];
  if (first) return {...first, label: first.tone === 'bad' ? 'Failing' : 'Degraded', others};
  const online = members.filter(instance => instance.state === 'Online').length;
  const text = `The cluster is healthy, with ${plural(online, 'instance')} online and all buckets served`;
  return {tone: 'good', label: 'Healthy', text, advice: 'no action is needed', others};
}
