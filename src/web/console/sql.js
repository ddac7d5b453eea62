// The view SQL: the editor, its history, and the results of the last run.

import {loadSchema} from './completion.js';
import {Connection} from './connection.js';
import {h, render} from './dom.js';
import {Editor} from './editor.js';
import {Feed} from './feed.js';
import {compact, duration, plural} from './format.js';
import {History} from './history.js';
import {changesSchema, describePosition, splitCalls, unfilteredChange} from './lexer.js';
import {resultView} from './results.js';
import {badge, button, code, confirmed, dialog, empty, failure, muted, panel} from './widgets.js';

const ROW_LIMITS = [1000, 10000, 100000, 1000000];
/** The results of earlier statements of a long script are dropped. */
const RESULTS_MAX = 20;
const SCHEMA_REFRESH_MS = 20000;
const COUNTS_ROWS = ['INSERT', 'UPDATE', 'DELETE', 'WITH'];
const TRANSACTION_BADGES = {
  open: ['in a transaction', 'warn'],
  failed: ['the transaction has failed', 'bad'],
  lost: ['the transaction has lost its session', 'bad'],
};

function outcomeOf({result, deferred}, statement, note) {
  if (deferred) return h('header', h('p', h('strong', 'Not run yet'), ' ', muted('Schema changes run at COMMIT.')));
  if (result.rows) return resultView(result, note, statement.words[0] === 'EXPLAIN');
  const hasCount = result.row_count > 0 && !changesSchema(statement) || COUNTS_ROWS.includes(statement.words[0]);
  return [
    h('header', h('p', h('strong', hasCount ? `${plural(result.row_count, 'row')} changed` : 'Done'), ' ', note)),
    result.warnings?.map(warning => h('p.notice', warning)),
    result.results?.filter(part => part.rows).map(part => resultView(part)),
  ];
}

async function isIntended(statement) {
  const verb = unfilteredChange(statement);
  return !verb || confirmed(`Run ${verb} without WHERE?`, code(statement.text), 'Change all rows');
}

/** The state of the view. It lasts for the session, so a statement keeps running while another view is shown. */
class Workspace {
  #connection;
  #history;
  #schema = new Feed(loadSchema, SCHEMA_REFRESH_MS);
  #limit = ROW_LIMITS[0];
  #isRunning = false;
  #isCancelled = false;
  #toolbar = h('div.toolbar');
  #results = h('div.stack', empty('Ctrl+Enter runs the text, or the selected part. Ctrl+Space completes a name.'));
  #recent = h('aside');

  constructor({user}, signal) {
    this.#connection = new Connection(user, signal);
    this.#history = new History(user);
    this.editor = new Editor(this.#history.draft, text => { this.#history.draft = text; });
    const onkeydown = event => {
      if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      if (event.shiftKey) this.#explain();
      else this.#runText();
    };
    this.element = h('div.workspace',
      h('div.stack', h('section.panel.input', {onkeydown}, this.editor.element, this.#toolbar), this.#results),
      this.#recent);
    this.#draw();
  }

  /** Completion works with keywords alone while the schema cannot be loaded. */
  watchSchema(signal) {
    this.#schema.watch(signal, () => { this.editor.schema = this.#schema.value ?? new Map(); });
  }

  /** Returns the statements of the selection, or of the whole text. Their offsets are in `source`, the whole text. */
  #chosenStatements() {
    const {text: source, selection, caret} = this.editor;
    const from = selection ? caret : 0;
    return splitCalls(selection || source).map(it => ({...it, source, start: from + it.start, end: from + it.end}));
  }

  #runText() {
    const text = (this.editor.selection || this.editor.text).trim();
    if (text && !this.#isRunning) this.#history.add(text);
    this.#run(this.#chosenStatements());
  }

  /** Explains the first selected statement, or the one on the caret's line, or else the next one. */
  #explain() {
    const [statements, {text, caret}] = [this.#chosenStatements(), this.editor];
    const isAtCaret = it => it.start <= caret && !text.slice(it.end, caret).includes('\n');
    const statement = statements.findLast(isAtCaret) ?? statements.find(it => it.start > caret) ?? statements.at(-1);
    if (!statement) return;
    const [call] = splitCalls(`EXPLAIN ANALYZE ${statement.text.replace(/^EXPLAIN(\s+ANALYZE)?\s/i, '')}`);
    this.#run([{...call, source: text, start: statement.end - call.text.length, end: statement.end}]);
  }

  /** Runs statements in order, and stops at the first error. */
  async #run(calls) {
    if (this.#isRunning || calls.length === 0) return;
    [this.#isRunning, this.#isCancelled] = [true, false];
    this.#results.replaceChildren();
    this.editor.markError();
    this.#draw();
    let [started, isDone] = [0, true];
    while (started < calls.length && isDone && !this.#isCancelled && await isIntended(calls[started])) {
      isDone = await this.#runOne(calls[started++], calls.length > 1);
    }
    const dropped = started - RESULTS_MAX;
    if (dropped > 0) this.#results.prepend(empty(`Not shown: ${plural(dropped, 'earlier result')}.`));
    const left = calls.length - started;
    if (left > 0) this.#results.append(empty(`Not run: ${plural(left, 'more statement')}.`));
    this.#isRunning = false;
    this.#draw();
    if (calls.some(it => changesSchema(it) || it.words[0] === 'COMMIT')) this.#schema.refresh();
  }

  async #runOne(statement, isOfScript) {
    const section = h('section.panel.result', {'aria-label': 'Result'}, empty('Running…'));
    this.#results.append(section);
    if (this.#results.children.length > RESULTS_MAX) this.#results.firstChild.remove();
    const source = isOfScript && h('code.source', statement.text.slice(0, 200));
    const began = performance.now();
    const {reply, error} = await this.#connection.run(statement.text, this.#limit)
      .then(reply => ({reply}), error => ({error}));
    const note = muted(`in ${duration((performance.now() - began) / 1000)}`);
    section.replaceChildren();
    render(section, source, error ? failure(this.#locate(error, statement)) : outcomeOf(reply, statement, note));
    return !error;
  }

  /** Marks the position of an error in the editor, and adds it to the message. */
  #locate(error, {text, source, start, end}) {
    if (!error.position || !source) return error;
    // The server counts characters, where JavaScript counts UTF-16 units.
    const offset = Math.max(0, start + [...text].slice(0, error.position - 1).join('').length);
    if (source === this.editor.text) this.editor.markError(Math.min(offset, end - 1));
    return {...error, message: `${error.message} at ${describePosition(source, offset)}`};
  }

  #cancel() {
    this.#isCancelled = true;
    this.#connection.cancel().catch(error => dialog('The statement was not cancelled', failure(error)));
  }

  #draw() {
    const {transaction} = this.#connection;
    const busy = {'aria-disabled': this.#isRunning};
    const onchange = event => { this.#limit = Number(event.target.value); };
    render(this.#toolbar,
      button('Run', () => this.#runText(), {class: 'primary', title: 'Ctrl+Enter', ...busy}),
      button('Explain analyze', () => this.#explain(), {title: 'Ctrl+Shift+Enter', ...busy}),
      this.#isRunning && button('Cancel', () => this.#cancel(), {class: 'danger', 'data-key': 'cancel'}),
      transaction !== 'none' && h('span.tools', {'data-key': transaction}, badge(...TRANSACTION_BADGES[transaction]),
        transaction === 'open' && button('Commit', () => this.#run(splitCalls('COMMIT')), busy),
        button('Roll back', () => this.#run(splitCalls('ROLLBACK')), busy)),
      h('label.aside', {'data-key': 'limit'}, 'Rows ',
        h('select', {onchange}, ROW_LIMITS.map(limit => h('option', {value: limit}, compact(limit))))));
    const entries = this.#history.entries;
    const entry = text => h('li', button(h('code', text.slice(0, 200)), () => this.editor.replace(text)));
    const clear = entries.length > 0 && button('Clear', () => { this.#history.clear(); this.#draw(); });
    render(this.#recent, panel('History', clear,
      entries.length > 0 ? h('ul.history', entries.map(entry)) : empty('Statements that you run appear here.')));
  }
}

const workspaces = new WeakMap();
let pendingText;

/** Switches to this view, with the text in the editor. */
export function openInEditor(text) {
  pendingText = text;
  location.hash = '#/sql';
}

export function show(root, {session, signal, loginSignal}) {
  if (!workspaces.has(session)) workspaces.set(session, new Workspace(session, loginSignal));
  const workspace = workspaces.get(session);
  root.append(workspace.element);
  workspace.watchSchema(signal);
  workspace.editor.focus();
  if (pendingText) workspace.editor.replace(pendingText);
  pendingText = null;
}
