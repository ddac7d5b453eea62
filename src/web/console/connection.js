// The editor's connection: runs statements one at a time, keeps their transaction, and cancels them.

import {get, parseExact, post, request, select} from './api.js';
import {endsTransaction} from './lexer.js';

const KEEP_TRANSACTION = ['SELECT', 'WITH', 'INSERT', 'UPDATE', 'DELETE', 'EXPLAIN', 'SAVEPOINT'];

export class Connection {
  /** The handle of the open transaction. */
  transaction = null;
  /** Tells this tab's statements from those of other tabs, which share the session. */
  #channel = 1 + Math.floor(Math.random() * 65535);

  /** Runs a statement of `splitCalls`, and returns its result with at most `limit` rows. */
  async run(statement, limit) {
    const body = {text: statement.text, options: {transaction: this.transaction}, limit};
    try {
      const result = await request('POST', 'sql', body, {channel: this.#channel, timeoutMs: 0, parse: parseExact});
      if (result.transaction) this.transaction = result.transaction;
      else await this.#forgetEnded(statement);
      return result;
    } catch (error) {
      if (error.code === 'NO_RESPONSE') error.hint = 'The statement may have run: check before you repeat it';
      else if (error.code === 'NO_SUCH_TRANSACTION') this.transaction = null;
      else if (error.code !== 'SYNTAX') await this.#forgetEnded(statement);
      throw error;
    }
  }

  /** A schema change ends a transaction too. In doubt the handle is kept, so nothing commits by itself unexpectedly. */
  async #forgetEnded(statement) {
    if (!this.transaction || KEEP_TRANSACTION.includes(statement.words[0])) return;
    const isListed = () => select('SELECT id FROM _pico_transaction WHERE id = ?', this.transaction)
      .then(rows => rows.length > 0, () => true);
    if (endsTransaction(statement) || !await isListed()) this.transaction = null;
  }

  /** Cancels the running statement, or else its transaction. Returns whether there was something to cancel. */
  async cancel() {
    const [{name}, {session, queries}] =
      await Promise.all([get('status'), request('GET', 'queries', undefined, {channel: this.#channel})]);
    const id = queries.find(it => it.session === session && it.instance === name)?.id ?? this.transaction;
    return id != null && post('cancel', {id});
  }
}
