// The view Activity: running statements, transactions, lock waits, schema changes, sessions, and slow statements.

import {get, post, select} from './api.js';
import {h, render} from './dom.js';
import {Feed, watchAll} from './feed.js';
import {count, duration, names, relative} from './format.js';
import {isDown, membersOf} from './health.js';
import {act, badge, button, code, confirmed, loaded, muted, panel, segments, table} from './widgets.js';

const ROWS_MAX = 200;
const ORDERS = {'Longest': 'max_ms', 'Mean': 'mean_ms', 'Total time': 'total_ms', 'Rows read': 'rows_read'};
const STATE_TONES = {active: 'good', aborted: 'bad', committing: 'accent'};

const TRANSACTIONS = `SELECT * FROM _pico_transaction ORDER BY started_at LIMIT ${ROWS_MAX}`;
const WAITS = `SELECT l.*, t.client, t.statement, t.statement_started_at
  FROM _pico_lock l LEFT JOIN _pico_transaction t ON t.id = l.transaction_id
  WHERE NOT l.granted ORDER BY l.transaction_id LIMIT ${ROWS_MAX}`;
const SCHEMA_CHANGE = 'SELECT * FROM _pico_schema_change ORDER BY id, instance';
const SESSIONS = `SELECT pid, usename, application_name, client_addr, client_port, xact_start, state_change, state,
  wait_event_type, query FROM pg_catalog.pg_stat_activity WHERE state <> 'idle' ORDER BY xact_start LIMIT ${ROWS_MAX}`;
// Without the filter, the console's own queries would fill the list of an idle cluster.
const statementsBy = column =>
  `SELECT * FROM _pico_statement WHERE strpos(text, ' _pico_') = 0 AND strpos(text, 'pg_stat_activity') = 0
    ORDER BY ${column} DESC LIMIT 25`;

function running({queries, instances, session}, instance, cancel) {
  const others = queries.filter(query => query.session !== session || query.instance !== instance);
  const silent = instances.filter(it => it.error != null).map(it => it.name);
  const stop = it => cancel(it.id, `Cancel statement ${it.id}?`, code(it.text), 'Cancel statement');
  return [
    silent.length > 0 && h('p.notice', `No answer from ${names(silent)}: statements there are not listed.`),
    table(others.sort((a, b) => b.seconds - a.seconds).slice(0, ROWS_MAX), [
      ['Id', it => it.id],
      ['User', it => it.user],
      ['Running for', it => duration(it.seconds), 'number'],
      ['Statement', it => code(it.text), 'wide'],
      ['Action', it => button('Cancel', () => stop(it), {'aria-label': `Cancel ${it.id}`}), 'action'],
    ], {key: it => it.id, none: 'No long statement is running.'}),
  ];
}

function transactions(rows, waits, cancel) {
  const blockers = new Set(waits.flatMap(wait => wait.blocked_by.split(', ')));
  const stop = it => cancel(it.id, `Roll back transaction ${it.id}?`,
    h('p', `The uncommitted changes of ${it.user_name} are discarded.`), 'Roll back');
  return table(rows, [
    ['Id', it => code(it.id)],
    ['User', it => it.user_name],
    ['Client', it => it.client],
    ['Instance', it => it.coordinator],
    ['Isolation', it => it.isolation],
    ['Began', it => relative(it.started_at)],
    ['State', it => [badge(it.state, STATE_TONES[it.state]), ' ', blockers.has(it.id) && badge('blocking', 'warn')]],
    ['Last statement', it => code(it.statement), 'wide'],
    ['Action', it => button('Roll back', () => stop(it), {'aria-label': `Roll back ${it.id}`}), 'action'],
  ], {key: it => it.id, none: 'No transaction is open.'});
}

function lockWaits(rows) {
  return table(rows, [
    ['Waiting', it => code(it.transaction_id)],
    ['Client', it => it.client],
    ['Blocked by', it => code(it.blocked_by)],
    ['Table', it => it.table_name],
    ['Mode', it => it.mode],
    ['Instance', it => it.instance],
    ['Key', it => code(it.key)],
    ['Statement began', it => relative(it.statement_started_at)],
    ['Statement', it => code(it.statement), 'wide'],
  ], {key: it => `${it.transaction_id} ${it.instance} ${it.key}`, none: 'No transaction is waiting for a lock.'});
}

function schemaChange(rows) {
  const number = field => it => it[field] != null && count(it[field]);
  return table(rows, [
    ['Object', it => it.object_name],
    ['Master', it => it.instance],
    ['Began', it => it.started_at != null && relative(it.started_at)],
    ['Phase', it => it.phase, 'wide'],
    ['Rows done', number('rows_done'), 'number'],
    ['Rows in all', number('rows_total'), 'number'],
  ], {key: it => `${it.id} ${it.instance}`, none: 'No schema change is running.'});
}

function sessions(rows) {
  const state = it => it.wait_event_type === 'Lock' ? badge('waiting for a lock', 'warn')
    : badge(it.state, STATE_TONES[it.state]);
  return table(rows, [
    ['Pid', it => it.pid],
    ['User', it => it.usename],
    ['Client', it => [`${it.client_addr}:${it.client_port} `, muted(it.application_name)]],
    ['Transaction began', it => relative(it.xact_start)],
    ['State', state],
    ['Since', it => relative(it.state_change)],
    ['Last statement', it => code(it.query), 'wide'],
  ], {key: it => it.pid, none: 'No session of the editor, the prompt or the PostgreSQL port is in a transaction.'});
}

/** System tables leave out the instances that do not answer. */
function missingPart(status) {
  const down = status ? membersOf(status).filter(isDown).map(it => it.name) : [];
  return down.length > 0 && h('p.notice', `No answer from ${names(down)}: this list may be incomplete.`);
}

function statements(rows) {
  const time = field => it => duration(it[field] / 1000);
  const rare = field => it => it[field] > 0 ? count(it[field]) : muted('0');
  const suggestion = text => text != null && h('p', badge('An index would help', 'warn'), ' ', code(text));
  return table(rows, [
    ['Statement', it => [code(it.text), suggestion(it.suggested_indexes)], 'wide'],
    ['User', it => it.user_name],
    ['Calls', it => count(it.calls), 'number'],
    ['Errors', rare('errors'), 'number'],
    ['Rows', it => count(it.rows), 'number'],
    ['Rows read', it => count(it.rows_read), 'number'],
    ['Cache misses', rare('compilations'), 'number'],
    ['Hand-overs', rare('hand_overs'), 'number'],
    ['Mean', time('mean_ms'), 'number'],
    ['Longest', time('max_ms'), 'number'],
    ['Total time', time('total_ms'), 'number'],
  ], {key: it => `${it.user_name} ${it.text}`, none: 'No statement has run yet.'});
}

export function show(root, {status, signal}) {
  let order = 'Longest';
  const queries = new Feed(() => get('queries'), 2000);
  const open = new Feed(() => select(TRANSACTIONS), 3000);
  const waits = new Feed(() => select(WAITS), 3000);
  const change = new Feed(() => select(SCHEMA_CHANGE), 3000);
  const busy = new Feed(() => select(SESSIONS), 3000);
  const slow = new Feed(() => select(statementsBy(ORDERS[order])), 10000);
  const cancel = async (id, ...question) => {
    if (!await confirmed(...question)) return;
    const send = async () => await post('cancel', {id}) ? `${id} was cancelled.`
      : `${id} was not cancelled: it has ended, or it belongs to another user.`;
    act(send, queries, open, waits);
  };
  const reorder = chosen => { order = chosen; draw(); slow.refresh(); };
  const partial = (title, feed, content) => panel(title, null, missingPart(status.value), loaded(feed, content));
  const draw = () => render(root,
    panel('Running statements', null, loaded(queries, value => running(value, status.value?.name, cancel))),
    partial('Transactions', open, rows => transactions(rows, waits.value ?? [], cancel)),
    partial('Lock waits', waits, lockWaits),
    panel('Schema change', null, loaded(change, schemaChange)),
    partial('Busy sessions', busy, sessions),
    panel('Slowest statements', segments('Order', Object.keys(ORDERS), order, reorder), loaded(slow, statements)));
  watchAll(signal, [queries, open, waits, change, busy, slow], draw);
}
