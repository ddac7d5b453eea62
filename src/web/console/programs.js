// The view Programs: roles, queues, schedules, and dead tasks.

import {get, post, select} from './api.js';
import {h, render} from './dom.js';
import {Feed, watchAll} from './feed.js';
import {byName, count, duration, groupBy, plural, relative, sum} from './format.js';
import {act, badge, button, code, confirmed, loaded, muted, panel, table} from './widgets.js';

const DEAD_MAX = 100;
/** Counting tasks reads all of them, so it is repeated rarely. */
const TASKS_REFRESH_MS = 15000;
const ROLE_TONES = {healthy: 'good', migrating: 'accent', deploying: 'accent', unplaced: 'warn'};

const COUNTS = `SELECT queue, state, count(*) AS tasks, min(run_at) AS first_run_at FROM _pico_task
  WHERE state IN ('waiting', 'running', 'dead', 'lost') GROUP BY queue, state`;
const DEAD = `SELECT id, task, queue, state, attempt, error, ended_at FROM _pico_task
  WHERE state IN ('dead', 'lost') ORDER BY ended_at DESC LIMIT ${DEAD_MAX}`;

/** A queue exists if it has settings or tasks. */
async function loadQueues() {
  const [settings, counts] = await Promise.all([select('SELECT * FROM _pico_queue'), select(COUNTS)]);
  const groups = groupBy([...settings, ...counts], row => row.name ?? row.queue);
  return [...groups].map(([name, rows]) => {
    const tasks = (...states) => sum(rows.filter(row => states.includes(row.state)), row => row.tasks);
    const due = rows.find(row => row.state === 'waiting')?.first_run_at;
    return {name, paused: rows[0].paused, due, waiting: tasks('waiting'), running: tasks('running'),
      dead: tasks('dead', 'lost')};
  }).sort(byName);
}

function problemOf({failure, instances, waits_for, broken_schedules}) {
  const failed = instances.find(instance => instance.step != null);
  const cause = failed ? {...failed, instance: failed.name} : failure;
  if (!cause) return waits_for ?? broken_schedules?.join('; ');
  return `${cause.step} of ${cause.version} failed on ${cause.instance}${cause.error ? `: ${cause.error}` : ''}`;
}

function roles(rows) {
  return table(rows, [
    ['Name', it => h('strong', it.name)],
    ['State', it => badge(it.state, ROLE_TONES[it.state] ?? 'bad')],
    ['Version', it => [it.version, it.next_version && ` → ${it.next_version}`]],
    ['Runs on', it => plural(it.instances.filter(({state}) => state === 'running').length, 'instance')],
    ['Problem', problemOf, 'wide'],
  ], {key: it => it.name, none: 'No role is deployed. “picodata role new NAME” creates one.'});
}

/** The button that pauses or resumes a queue or a schedule. */
function pauseButton(kind, {name, paused}, feed) {
  const [label, action, done] = paused ? ['Resume', 'resume', 'resumed'] : ['Pause', 'pause', 'paused'];
  const send = () => post(`${kind}s/${action}`, {name}).then(() => `The ${kind} ${name} is ${done}.`);
  return button(label, () => act(send, feed), {'aria-label': `${label} ${kind} ${name}`});
}

const nameOf = it => [h('strong', it.name), ' ', it.paused && badge('paused', 'warn')];

function queues(rows, feed) {
  return table(rows, [
    ['Name', nameOf],
    ['Waiting', it => count(it.waiting), 'number'],
    ['Running', it => count(it.running), 'number'],
    ['Dead', it => it.dead > 0 ? badge(count(it.dead), 'bad') : muted('0'), 'number'],
    ['First due', it => it.due && relative(it.due), 'wide'],
    ['Action', it => pauseButton('queue', it, feed), 'action'],
  ], {key: it => it.name, none: 'No queue has settings or unfinished tasks.'});
}

function schedules(rows, feed) {
  return table(rows, [
    ['Name', nameOf],
    ['Task', it => it.task],
    ['When', it => it.cron == null ? `every ${duration(it.every)}` : [h('code', it.cron), muted(` ${it.zone}`)]],
    ['Last run', it => it.last_run_at && relative(it.last_run_at)],
    ['Next run', it => relative(it.next_run_at)],
    ['Problem', it => it.problem, 'wide'],
    ['Action', it => pauseButton('schedule', it, feed), 'action'],
  ], {key: it => it.name, none: 'There are no schedules.'});
}

function deadTasks(rows, retry) {
  return table(rows, [
    ['Task', it => [h('strong', it.task), ' ', it.state === 'lost' && badge('lost', 'warn'), h('br'),
      h('code.muted', it.id)]],
    ['Queue', it => it.queue],
    ['Ended', it => relative(it.ended_at)],
    ['Attempts', it => count(it.attempt), 'number'],
    ['Error', it => code(it.error), 'wide'],
    ['Action', it => button('Retry', () => retry([it]), {'aria-label': `Retry ${it.id}`}), 'action'],
  ], {key: it => it.id, none: 'There are no dead tasks.'});
}

async function retryTasks(tasks, feeds) {
  const hasLost = tasks.some(task => task.state === 'lost');
  const warning = hasLost ? 'A lost task was interrupted, and may already have had its effect.' : 'They are due now.';
  const question = `Retry ${plural(tasks.length, 'task')}?`;
  if ((hasLost || tasks.length > 1) && !await confirmed(question, h('p', warning), 'Retry')) return;
  act(async () => {
    const failed = (await post('tasks/retry', {ids: tasks.map(task => task.id)})).filter(it => it.code != null);
    const retried = `Retried ${plural(tasks.length - failed.length, 'task')}.`;
    return failed.length === 0 ? retried : `${retried} ${count(failed.length)} failed: ${failed[0].message}`;
  }, ...feeds);
}

export function show(root, {signal}) {
  const deployed = new Feed(() => get('roles'), 3000);
  const queued = new Feed(loadQueues, TASKS_REFRESH_MS);
  const scheduled = new Feed(() => select('SELECT * FROM _pico_schedule ORDER BY name'), 5000);
  const dead = new Feed(() => select(DEAD), TASKS_REFRESH_MS);
  const retry = tasks => retryTasks(tasks, [dead, queued]);
  const retryAll = () => dead.value?.length > 1 && button(`Retry these ${dead.value.length}`, () => retry(dead.value));
  const draw = () => render(root,
    panel('Roles', null, loaded(deployed, roles)),
    panel('Queues', null, loaded(queued, rows => queues(rows, queued))),
    panel('Schedules', null, loaded(scheduled, rows => schedules(rows, scheduled))),
    panel('Dead tasks', retryAll(), loaded(dead, rows => deadTasks(rows, retry))));
  watchAll(signal, [deployed, queued, scheduled, dead], draw);
}
