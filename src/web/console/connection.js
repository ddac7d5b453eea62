// The editor's console session (docs/http-api.md). The instance owns the transaction: this only shows its state.

import {ApiError, database, parseExact, post, request} from './api.js';

/** The pauses before a statement without a response is sent again. The instance runs it only once. */
const RESEND_PAUSES_MS = [0, 500, 2000];
const GONE = 410;

export class Connection {
  /** The id of the console session, as a promise. The first statement opens it. */
  #id = null;
  #sequence = 0;
  #isRunning = false;
  #key;

  /** The connection lasts until `signal` aborts. */
  constructor(user, signal) {
    this.#key = `picodata.transaction.${user}`;
    this.#forgetSession();
    const hasWork = () => this.#isRunning || this.transaction === 'open';
    addEventListener('beforeunload', event => hasWork() && event.preventDefault(), {signal});
    addEventListener('pagehide', () => this.#close(), {signal});
  }

  /**
   * The state that the instance last reported: `none`, `open` or `failed`; or `lost` if its session has ended since.
   * It outlasts a reload and a new login, so that the next session refuses the rest of a lost transaction.
   */
  get transaction() { return sessionStorage.getItem(this.#key) ?? 'none'; }

  /** Runs a statement, and returns `{result}` with at most `limit` rows, or `{deferred}`. Throws an `ApiError`. */
  async run(text, limit) {
    const sequence = ++this.#sequence;
    this.#isRunning = true;
    try {
      const reply = await this.#send({id: await (this.#id ??= this.#open()), sequence, text, limit});
      sessionStorage.setItem(this.#key, reply.transaction);
      if (reply.error) throw new ApiError(reply.error);
      return reply;
    } finally {
      this.#isRunning = false;
    }
  }

  async cancel() {
    const sequence = this.#sequence;
    if (this.#id) await post('console/cancel', {id: await this.#id, sequence});
  }

  #open() {
    return post('console/open', {database, lost_transaction: this.transaction !== 'none'}).then(({id}) => id, error => {
      this.#id = null;
      throw error;
    });
  }

  async #send(statement) {
    for (let resent = 0; ; resent++) {
      try {
        return await request('POST', 'console/run', statement, {timeoutMs: 0, parse: parseExact});
      } catch (error) {
        if (error.isUnanswered && resent < RESEND_PAUSES_MS.length) {
          await new Promise(resolve => setTimeout(resolve, RESEND_PAUSES_MS[resent]));
          continue;
        }
        if (resent > 0) error.hint = 'The statement may have run: check before you repeat it';
        // A session in an unknown state must not get further statements.
        if (resent > 0 || error.status === GONE) this.#close();
        throw error;
      }
    }
  }

  #close() {
    // If this fails, the idle timeout ends the transaction.
    this.#id?.then(id => request('POST', 'console/close', {id}, {keepalive: true})).catch(() => {});
    this.#forgetSession();
  }

  #forgetSession() {
    this.#id = null;
    if (this.transaction !== 'none') sessionStorage.setItem(this.#key, 'lost');
  }
}
