// The parts that all views share: panels, tables, badges, messages and dialogs.

import {h} from './dom.js';

const TOAST_MS = 6000;

export const sentence = text => text[0].toUpperCase() + text.slice(1) + (/[.?!]$/.test(text) ? '' : '.');

/** `tone` is `good`, `warn`, `bad`, `accent`, or nothing for neutral. */
export const badge = (text, tone = '') => h(`span.badge.${tone}`, text);
export const muted = (...content) => h('span.muted', content);
export const empty = (...content) => h('p.empty', content);
export const code = text => text == null ? null : h('code.statement', text);

export function button(label, onclick, attributes = {}) {
  return h('button', {type: 'button', onclick, ...attributes}, label);
}

/** A group of buttons of which one is pressed. */
export function segments(label, choices, current, choose) {
  const choice = name => button(name, () => choose(name), {'aria-pressed': name === current});
  return h('div.segments', {role: 'group', 'aria-label': label}, choices.map(choice));
}

export function meter(part, whole, label, tone = '') {
  const percent = whole > 0 ? Math.min(100, 100 * part / whole) : 0;
  const attributes = {role: 'meter', 'aria-label': label, 'aria-valuenow': Math.round(percent)};
  return h(`span.meter.${tone}`, attributes, h('span', {style: `width: ${percent}%`}));
}

export function panel(title, extra, ...content) {
  return h('section.panel', {'data-key': title, 'aria-label': title}, h('header', h('h2', title), extra), content);
}

/** Shows an error. Names begin many of the server's messages, so their case is kept. */
export function failure(error) {
  return h('div.failure', {role: 'alert'},
    h('p', badge(error.code, 'bad'), h('span.message', error.message)),
    error.hint && h('p.muted', sentence(error.hint)));
}

/** Shows the value of a feed with `draw`, below its error if the value is outdated. */
export function loaded(feed, draw) {
  if (feed.value === undefined) return feed.error ? failure(feed.error) : empty('Loading…');
  return [feed.error && failure(feed.error), h(`div.${feed.error ? 'stale' : ''}`, {'data-key': 'value'},
    draw(feed.value))];
}

/** A table. A column is `[title, row => content, class]`, where the class is `number`, `wide` or `action`. */
export function table(rows, columns, {key, none}) {
  if (rows.length === 0) return empty(none);
  const heading = ([title, , kind = '']) =>
    h(`th.${kind}`, {scope: 'col'}, kind === 'action' ? h('span.unseen', title) : title);
  const cell = (content, title, kind = '') =>
    h(`td.${kind}.${content == null ? 'blank' : ''}`, {'data-title': title}, content ?? muted('–'));
  const line = row => h('tr', {'data-key': key(row)}, columns.map(([title, of, kind]) => cell(of(row), title, kind)));
  return h('div.scroll', h('table.list', h('thead', h('tr', columns.map(heading))),
    h('tbody', rows.map(line))));
}

/** A list of `[term, description]`, without the entries that have no description. */
export function facts(entries) {
  const known = entries.filter(([, value]) => value != null && value !== '');
  return h('dl.facts', known.map(([term, value]) => h('div', h('dt', term), h('dd', [value]))));
}

/** Opens a modal dialog. Resolves to the `value` of the button that closed it, or '' after Escape. */
export function dialog(title, content, buttons = [h('button', 'Close')]) {
  const element = h('dialog', {'aria-label': title},
    h('h2', title), content, h('form.buttons', {method: 'dialog'}, buttons));
  document.body.append(element);
  element.showModal();
  return new Promise(resolve => element.addEventListener('close', () => {
    element.remove();
    resolve(element.returnValue);
  }));
}

export async function confirmed(question, details, action) {
  const buttons = [h('button', {autofocus: true}, 'Back'), h('button.danger', {value: 'yes'}, action)];
  return await dialog(question, details, buttons) === 'yes';
}

let toastTimer;

export function toast(text) {
  const element = document.getElementById('toast');
  element.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.replaceChildren(), TOAST_MS);
}

/** Runs an action, reports the text that it returns or its error, and reloads the feeds that it affects. */
export async function act(action, ...feeds) {
  await action().then(toast, error => void dialog('The request failed', failure(error)));
  feeds.forEach(feed => feed.refresh());
}
