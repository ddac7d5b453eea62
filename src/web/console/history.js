// The editor's history and unsent text, kept in the browser for each user. Texts that may hold a password are not kept.

const ENTRIES_MAX = 100;
const ENTRY_CHARS_MAX = 20000;

const isStorable = text => text.length <= ENTRY_CHARS_MAX && !/password/i.test(text);

export class History {
  #key;

  constructor(user) {
    this.#key = `picodata.history.${user}`;
  }

  /** The texts that were run, newest first. */
  get entries() { return JSON.parse(localStorage.getItem(this.#key) ?? '[]'); }

  add(text) {
    if (!isStorable(text)) return;
    const entries = [text, ...this.entries.filter(entry => entry !== text)].slice(0, ENTRIES_MAX);
    try {
      localStorage.setItem(this.#key, JSON.stringify(entries));
    } catch {
      // The storage is full, which must not keep the statement from running.
    }
  }

  clear() { localStorage.removeItem(this.#key); }

  get draft() { return sessionStorage.getItem(this.#key) ?? ''; }
  set draft(text) { sessionStorage.setItem(this.#key, isStorable(text) ? text : ''); }
}
