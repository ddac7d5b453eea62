// The view Tables: the list of tables, and for one table its columns, indexes and distribution.

import {database, get, selectInDatabase as select} from './api.js';
import {barChart} from './chart.js';
import {h, render} from './dom.js';
import {Feed, watchAll} from './feed.js';
import {byName, bytes, count, names, plural, sum} from './format.js';
import {quoteName} from './lexer.js';
import {openInEditor} from './sql.js';
import {badge, button, code, empty, facts, failure, loaded, muted, panel, table} from './widgets.js';

const REFRESH_MS = 15000;
const LISTED_MAX = 500;

/** Returns a table's size on each replicaset that has rows of it. A global table is the same on all. */
function partsOf({name, distribution}, sizes) {
  const path = database ? `${database}/${name}` : name;
  const parts = (sizes.value?.replicasets ?? [])
    .flatMap(it => Object.hasOwn(it.tables ?? {}, path) ? [{name: it.name, ...it.tables[path]}] : []);
  return distribution === 'global' ? parts.slice(0, 1) : parts.sort(byName);
}

const total = (parts, field) => parts.length > 0 ? sum(parts, part => part[field]) : null;

function sizeWarning(sizes) {
  const silent = (sizes.value?.replicasets ?? []).filter(it => it.error != null).map(it => it.name);
  if (sizes.error) return failure(sizes.error);
  return silent.length > 0 && h('p.notice', `No answer from ${names(silent)}: the sizes are incomplete.`);
}

function distributionOf(it) {
  return it.distribution === 'global' ? badge('global') : [muted('by '), h('code', it.sharding_key ?? '')];
}

function list(tables, sizes, filter) {
  const matching = tables.filter(it => it.name.toLowerCase().includes(filter));
  const rows = matching.slice(0, LISTED_MAX).map(it => ({...it, parts: partsOf(it, sizes)}));
  const none = tables.length > 0 ? 'No table matches the filter.' : 'There are no tables yet. Create one in SQL.';
  return [sizeWarning(sizes), table(rows, [
    ['Name', it => h('a.clipped', {href: `#/tables/${encodeURIComponent(it.name)}`, title: it.name}, it.name)],
    ['Rows', it => count(total(it.parts, 'rows')), 'number'],
    ['Data', it => bytes(total(it.parts, 'bytes')), 'number'],
    ['Indexes', it => bytes(total(it.parts, 'index_bytes')), 'number'],
    ['Distribution', distributionOf, 'wide'],
    ['Tier', it => it.tier],
    ['Engine', it => it.engine],
    ['Owner', it => it.owner],
  ], {key: it => it.name, none}),
  matching.length > LISTED_MAX && empty(`The filter finds the other ${count(matching.length - LISTED_MAX)}.`)];
}

function showList(root, sizes, signal) {
  let filter = '';
  const tables = new Feed(() => select('SELECT * FROM _pico_table ORDER BY name'), REFRESH_MS);
  const oninput = event => { filter = event.target.value.trim().toLowerCase(); draw(); };
  const draw = () => render(root, panel('Tables',
    h('input', {type: 'search', placeholder: 'Filter', 'aria-label': 'Filter tables', oninput}),
    loaded(tables, value => list(value, sizes, filter))));
  watchAll(signal, [tables, sizes], draw);
}

async function describe(name) {
  const of = (source, rest = '') => select(`SELECT * FROM ${source} WHERE table_name = ? ${rest}`, name);
  const [[definition], columns, indexes, keys, rules] = await Promise.all([
    select('SELECT * FROM _pico_table WHERE name = ?', name),
    of('_pico_column', 'ORDER BY "position"'), of('_pico_index'), of('_pico_foreign_key'), of('_pico_rule'),
  ]);
  return {definition, columns, indexes, keys, rules};
}

function distributionPanel({distribution}, parts, sizes) {
  const bar = ({name, rows, bytes: size}) =>
    ({label: name, value: rows, text: `${plural(rows, 'row')} · ${bytes(size)}`});
  const content = () => {
    if (distribution === 'global') return empty('Every instance has a complete copy.');
    return parts.length > 0 ? barChart(parts.map(bar)) : empty('Sizes need SELECT on the table, or pg_monitor.');
  };
  return panel('Distribution', null, sizeWarning(sizes), sizes.value && content());
}

function details({definition: it, columns, indexes, keys, rules}, sizes) {
  if (!it) return empty('There is no table with this name.');
  const parts = partsOf(it, sizes);
  const query = button('Query', () => openInEditor(`SELECT * FROM ${quoteName(it.name)} LIMIT 100;`));
  const key = row => row.name;
  return h('div.stack',
    panel(it.name, query, facts([
      ['Rows', count(total(parts, 'rows'))], ['Data', bytes(total(parts, 'bytes'))],
      ['Indexes', bytes(total(parts, 'index_bytes'))], ['Distribution', distributionOf(it)], ['Tier', it.tier],
      ['Engine', it.engine], ['Durability', it.durability], ['Owner', it.owner], ['Comment', it.comment],
    ])),
    h('div.columns',
      panel('Columns', muted(count(columns.length)), table(columns, [
        ['Name', column => column.name],
        ['Type', column => [h('code', column.type), !column.is_nullable && muted(' not null')]],
        ['Default', column => code(column.default_value)],
        ['Comment', column => column.comment],
      ], {key})),
      h('div.stack',
        panel('Indexes', null, table(indexes, [
          ['Name', index => [index.name, ' ', index.is_unique && badge('unique'), ' ',
            !index.is_valid && badge('not valid', 'warn')]],
          ['Columns', index => code(index.columns), 'wide'],
        ], {key, none: 'The table has no indexes.'})),
        keys.length > 0 && panel('Foreign keys', null, table(keys, [
          ['Columns', row => code(row.columns)],
          ['References', row => code(`${row.referenced_table} (${row.referenced_columns})`), 'wide'],
          ['On delete', row => row.on_delete],
        ], {key})),
        rules.length > 0 && panel('Placement rules', null, table(rules, [
          ['Name', key], ['Condition', rule => code(rule.condition), 'wide'], ['Tier', rule => rule.tier],
        ], {key})),
        distributionPanel(it, parts, sizes))));
}

export function show(root, {argument: name, signal}) {
  const sizes = new Feed(() => get('sizes'), REFRESH_MS);
  if (!name) return showList(root, sizes, signal);
  const described = new Feed(() => describe(name), REFRESH_MS);
  const draw = () => render(root, h('p', h('a', {href: '#/tables'}, '← All tables')),
    loaded(described, value => details(value, sizes)));
  watchAll(signal, [described, sizes], draw);
}
