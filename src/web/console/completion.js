// Suggests tables, columns and keywords for the word before the caret.

import {selectInDatabase as select} from './api.js';
import {groupBy} from './format.js';
import {KEYWORDS, quoteName, splitCalls, tokenize} from './lexer.js';

const SUGGESTIONS_MAX = 8;
const BEFORE_TABLE = ['FROM', 'JOIN', 'INTO', 'UPDATE', 'TABLE', 'TRUNCATE'];
const FUNCTIONS = `abs avg coalesce count date_trunc extract floor greatest least length lower max min now nullif rank
  round row_number string_agg substring sum upper`.split(/\s+/);

/** Returns the columns of all tables and views, by the name of the table. */
export async function loadSchema() {
  const [columns, views] = await Promise.all([
    select('SELECT table_name, name, type FROM _pico_column'), select('SELECT name FROM _pico_view'),
  ]);
  return new Map([...groupBy(columns, column => column.table_name), ...views.map(view => [view.name, []])]);
}

const nameOf = token => token.kind === 'name' ? token.text.slice(1, -1) : token.text.toLowerCase();
const significant = text => tokenize(text).filter(({kind}) => kind !== 'space' && kind !== 'comment');

/** Returns the columns of the tables that a statement mentions, by their names and aliases. */
function tablesIn(statement, schema) {
  const tokens = significant(statement).filter(token => token.text.toUpperCase() !== 'AS');
  const found = new Map();
  tokens.forEach((token, at) => {
    const columns = schema.get(nameOf(token));
    if (!columns) return;
    found.set(nameOf(token), columns);
    if (tokens[at + 1]?.kind === 'word') found.set(nameOf(tokens[at + 1]), columns);
  });
  return found;
}

function candidates(before, statement, schema) {
  const mentioned = tablesIn(statement, schema);
  const column = ({name, type}) => ({name, text: quoteName(name), detail: type});
  const tables = [...schema.keys()].map(name => ({name, text: quoteName(name), detail: 'table'}));
  const previous = before.at(-1)?.text.toUpperCase();
  if (previous === '.') return (before.length > 1 && mentioned.get(nameOf(before.at(-2))) || []).map(column);
  if (BEFORE_TABLE.includes(previous)) return tables;
  return [
    ...[...new Set(mentioned.values())].flat().map(column),
    ...[...KEYWORDS].map(name => ({name, text: name, detail: 'keyword'})),
    ...FUNCTIONS.map(name => ({name, text: name, detail: 'function'})),
    ...tables,
  ];
}

/** Returns `{start, items}`: each item's `text` can replace the text from `start` to the caret. */
export function suggest(text, caret, schema, isRequested) {
  const last = tokenize(text.slice(0, caret)).at(-1);
  const prefix = ['word', 'keyword'].includes(last?.kind) ? last.text.toLowerCase() : '';
  const start = caret - prefix.length;
  const before = significant(text.slice(0, start));
  const isWanted = isRequested || prefix.length >= 2 || before.at(-1)?.text === '.';
  if (!isWanted || ['string', 'comment', 'name'].includes(last?.kind)) return {start, items: []};
  const statement = splitCalls(text).findLast(it => it.start <= caret)?.text ?? '';
  const matching = candidates(before, statement, schema).filter(({name}) => name.toLowerCase().startsWith(prefix));
  // A complete word needs no list.
  if (!isRequested && matching.some(item => item.text.toLowerCase() === prefix)) return {start, items: []};
  return {start, items: [...new Map(matching.map(item => [item.text, item])).values()].slice(0, SUGGESTIONS_MAX)};
}
