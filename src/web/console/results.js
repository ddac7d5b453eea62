// Shows the rows of a result as a table, a chart or a plan, and saves them as a file.

import {barChart, lineChart} from './chart.js';
import {h, render} from './dom.js';
import {isNumeric, shortenReals, spellInfinities, textOf, toCsv, toJsonLines} from './files.js';
import {compact, count, plural} from './format.js';
import {planTree} from './plan.js';
import {button, dialog, empty, muted, segments} from './widgets.js';

const PAGE_ROWS = 100;
const CELL_CHARS_MAX = 120;
const BARS_MAX = 60;
const TEMPORAL = ['date', 'timestamp', 'timestamptz'];

function cell(value, column) {
  const kind = isNumeric(column) ? 'number' : '';
  if (value === null) return h(`td.null.${kind}`, 'NULL');
  const text = textOf(value);
  if (text.length <= CELL_CHARS_MAX) return h(`td.${kind}`, text);
  const showAll = () => dialog(column.name, h('pre.value', {tabindex: 0}, text));
  return h('td', text.slice(0, CELL_CHARS_MAX), button('…', showAll, {class: 'more', 'aria-label': 'Show all'}));
}

function grid({metadata, rows}, page, turn) {
  const first = page * PAGE_ROWS;
  const shown = rows.slice(first, first + PAGE_ROWS);
  const heading = it => h(`th.${isNumeric(it) ? 'number' : ''}`, {scope: 'col'}, it.name, h('small', it.type));
  const line = row => h('tr', row.map((value, at) => cell(value, metadata[at])), h('td.rest'));
  return [
    h('div.scroll.grid', {tabindex: 0, 'data-key': `page ${page}`},
      h('table', h('thead', h('tr', metadata.map(heading), h('td.rest'))), h('tbody', shown.map(line)))),
    rows.length > PAGE_ROWS && h('div.pages', {'data-key': 'pages'},
      muted(`${count(first + 1)}–${count(first + shown.length)} of ${count(rows.length)}`),
      button('Previous', () => turn(page - 1), {disabled: page === 0}),
      button('Next', () => turn(page + 1), {disabled: first + PAGE_ROWS >= rows.length})),
  ];
}

/** Draws column `y` over column `x`: as a line if `x` is a time or has many numbers, and otherwise as bars. */
function plot({metadata, rows}, x, y) {
  const label = row => row[x] === null ? 'NULL' : textOf(row[x]);
  const value = row => row[y] === null ? null : Number(textOf(row[y]));
  const isTime = TEMPORAL.includes(metadata[x].type);
  const position = row => isTime ? Date.parse(`${label(row).replace(/\+00$/, '')}Z`) : Number(label(row));
  const isLine = isTime || isNumeric(metadata[x]) && rows.length > BARS_MAX;
  const points = isLine ? rows.map(row => [position(row), row]).filter(([at]) => Number.isFinite(at)) : [];
  if (points.length < 2) {
    const bar = row => ({label: label(row), value: value(row), text: textOf(row[y] ?? 'NULL')});
    return [barChart(rows.slice(0, BARS_MAX).map(bar)),
      rows.length > BARS_MAX && empty(`The chart shows the first ${BARS_MAX} rows.`)];
  }
  points.sort(([a], [b]) => a - b);
  const ends = [points[0], points.at(-1)];
  return lineChart({
    label: `${metadata[y].name} by ${metadata[x].name}`,
    xs: points.map(([at]) => at),
    series: [{name: metadata[y].name, tone: 'accent', values: points.map(([, row]) => value(row))}],
    domain: ends.map(([at]) => at),
    ends: ends.map(([, row]) => label(row)),
    format: compact,
    describe: at => label(points[at][1]),
  });
}

function chart(result, {x, y}, change) {
  const picker = (label, axis, current, isOffered) => h('label', `${label} `,
    h('select', {onchange: event => change({[axis]: Number(event.target.value)})},
      result.metadata.map((it, at) => isOffered(it) && h('option', {value: at, selected: at === current}, it.name))));
  return h('div.result-chart', {'data-key': 'chart'},
    h('div.tools', picker('Show', 'y', y, isNumeric), picker('by', 'x', x, () => true)), plot(result, x, y));
}

function save(name, text) {
  const href = URL.createObjectURL(new Blob([text]));
  h('a', {href, download: name}).click();
  URL.revokeObjectURL(href);
}

/** Returns the element for a result with rows. `note` follows their number in its header. */
export function resultView(result, note, isPlan) {
  shortenReals(result);
  spellInfinities(result);
  const {metadata, rows, row_total: total = rows.length} = result;
  const y = metadata.findIndex((column, at) => isNumeric(column) && (at > 0 || metadata.length === 1));
  const forms = isPlan ? ['Tree', 'Table'] : y >= 0 && rows.length > 0 ? ['Table', 'Chart'] : ['Table'];
  const state = {form: forms[0], page: 0, x: 0, y};
  const element = h('div');
  const change = changes => { Object.assign(state, changes); draw(); };
  const content = {
    Table: () => grid(result, state.page, page => change({page})),
    Chart: () => chart(result, state, change),
    Tree: () => planTree(rows.map(([line]) => line)),
  };
  const size = total > rows.length ? `First ${count(rows.length)} of ${plural(total, 'row')}` : plural(total, 'row');
  const draw = () => render(element,
    h('header', h('p', h('strong', isPlan ? 'Plan' : size), ' ', note), h('div.tools',
      forms.length > 1 && segments('Form', forms, state.form, form => change({form})),
      // The byte order mark makes spreadsheets read the file as UTF-8.
      button('Save CSV', () => save('result.csv', `\ufeff${toCsv(result)}`)),
      button('Save JSON', () => save('result.jsonl', toJsonLines(result))))),
    content[state.form]());
  draw();
  return element;
}
