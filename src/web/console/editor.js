// The SQL editor: a transparent <textarea> over a highlighted copy of its text, with a list of completions.
// The browser does the editing, so undo, input methods and screen readers work as in any text field.

import {suggest} from './completion.js';
import {h, render} from './dom.js';
import {tokenize} from './lexer.js';

/** Longer texts get no highlighting and no completion, which would slow down typing. */
const ASSISTED_CHARS_MAX = 50000;
const HIGHLIGHTED = ['keyword', 'string', 'number', 'comment'];

export class Editor {
  /** The tables for completion; see `loadSchema`. */
  schema = new Map();
  #copy = h('pre', {'aria-hidden': true});
  #list = h('ul.completions', {id: 'completions', role: 'listbox', 'aria-label': 'Completions', hidden: true});
  #input = h('textarea', {
    'aria-label': 'SQL', 'aria-autocomplete': 'list', 'aria-controls': 'completions', spellcheck: 'false',
    autocapitalize: 'off', autocomplete: 'off', placeholder: 'SELECT name, state FROM _pico_instance;',
  });
  #completion = {start: 0, items: []};
  #chosen = 0;
  /** Enter starts a new line, unless the user has opened the list or moved in it. */
  #isListInUse = false;
  #onChange;
  element = h('div.editor', h('div.sheet', h('div.layers', this.#copy, this.#input)), this.#list);

  constructor(text, onChange) {
    this.#onChange = onChange;
    this.#input.value = text;
    this.#input.addEventListener('input', event => this.#changed(event.data?.length === 1));
    this.#input.addEventListener('keydown', event => this.#keyPressed(event));
    for (const name of ['blur', 'pointerdown']) this.#input.addEventListener(name, () => this.#close());
    this.#highlight();
  }

  get text() { return this.#input.value; }
  get caret() { return this.#input.selectionStart; }
  get selection() { return this.text.slice(this.caret, this.#input.selectionEnd); }

  focus() { this.#input.focus(); }

  /** Replaces a range of the text, by default all of it. */
  replace(text, start = 0, end = this.text.length) {
    this.focus();
    this.#input.setSelectionRange(start, end);
    // Only this deprecated command keeps the undo history. It fails while the editor is not on the page.
    const isDone = document.activeElement === this.#input && document.execCommand('insertText', false, text);
    if (!isDone) this.#input.setRangeText(text, start, end, 'end');
    this.#changed(false);
  }

  /** Underlines the token at an offset, until the text changes. Without an offset, removes the mark. */
  markError(offset) { this.#highlight(offset); }

  #changed(isTyped) {
    this.#highlight();
    this.#onChange(this.text);
    if (isTyped) this.#complete(false);
    else this.#close();
  }

  #highlight(errorAt = -1) {
    const piece = ({kind, text, start, end}) => start <= errorAt && errorAt < end ? h('span.sql-error', text)
      : HIGHLIGHTED.includes(kind) ? h(`span.sql-${kind}`, text) : text;
    const pieces = this.text.length > ASSISTED_CHARS_MAX ? this.text : tokenize(this.text).map(piece);
    render(this.#copy, pieces, '\n');
  }

  #complete(isRequested) {
    if (this.text.length > ASSISTED_CHARS_MAX) return;
    this.#completion = suggest(this.text, this.caret, this.schema, isRequested);
    [this.#chosen, this.#isListInUse] = [0, isRequested];
    this.#drawList();
  }

  #close() {
    this.#completion.items = [];
    this.#drawList();
  }

  #accept(item) {
    this.replace(item.text, this.#completion.start, this.caret);
  }

  #drawList() {
    const {start, items} = this.#completion;
    const option = (item, at) => h('li', {
      id: `completion-${at}`, role: 'option', 'aria-selected': at === this.#chosen,
      onpointerdown: event => { event.preventDefault(); this.#accept(item); },
    }, item.text, h('span.muted', item.detail));
    render(this.#list, items.map(option));
    this.#list.hidden = items.length === 0;
    if (this.#list.hidden) return this.#input.removeAttribute('aria-activedescendant');
    this.#input.setAttribute('aria-activedescendant', `completion-${this.#chosen}`);
    const [word, editor] = [this.#boxAt(start), this.element.getBoundingClientRect()];
    const left = Math.max(0, Math.min(word.left - editor.left, editor.width - this.#list.offsetWidth));
    this.#list.style.cssText = `left: ${left}px; top: ${word.bottom - editor.top + 4}px`;
  }

  /** Returns the position on the screen of a character. */
  #boxAt(offset) {
    const nodes = document.createTreeWalker(this.#copy, NodeFilter.SHOW_TEXT);
    while (nodes.nextNode() && offset >= nodes.currentNode.length) offset -= nodes.currentNode.length;
    const range = new Range();
    range.setStart(nodes.currentNode, offset);
    range.setEnd(nodes.currentNode, offset + 1);
    return range.getBoundingClientRect();
  }

  #keyPressed(event) {
    const {items} = this.#completion;
    const move = step => {
      [this.#chosen, this.#isListInUse] = [(this.#chosen + step + items.length) % items.length, true];
      this.#drawList();
    };
    const accept = () => this.#accept(items[this.#chosen]);
    const ofList = {ArrowDown: () => move(1), ArrowUp: () => move(-1), Tab: accept,
      Enter: this.#isListInUse && accept, Escape: () => this.#close()};
    const isPlain = !(event.ctrlKey || event.metaKey || event.shiftKey || event.isComposing);
    const action = event.ctrlKey && event.key === ' ' ? () => this.#complete(true)
      : items.length > 0 && isPlain && ofList[event.key];
    if (!action) return event.key.length > 1 && this.#close();
    event.preventDefault();
    action();
  }
}
