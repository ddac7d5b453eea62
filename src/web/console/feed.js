// Data that is loaded repeatedly. A view has a feed for each source, so a slow or failing one delays no other.

export class Feed {
  /** The last result, which is kept after a failure, and the error of the last attempt. */
  value;
  error;
  #load;
  #intervalMs;
  #listeners = new Set();
  #timer;
  #attempt = 0;

  constructor(load, intervalMs) {
    this.#load = load;
    this.#intervalMs = intervalMs;
  }

  /** Calls `listener` after each attempt until `signal` aborts. The feed loads only while it has listeners. */
  watch(signal, listener) {
    this.#listeners.add(listener);
    signal.addEventListener('abort', () => this.#listeners.delete(listener));
    if (this.#listeners.size === 1) this.refresh();
  }

  async refresh() {
    clearTimeout(this.#timer);
    if (this.#listeners.size === 0) return;
    const attempt = ++this.#attempt;
    // A hidden tab puts no load on the cluster, and lets its session expire.
    if (document.hidden) await new Promise(shown => addEventListener('visibilitychange', shown, {once: true}));
    const outcome = await this.#load().then(value => ({value, error: undefined}), error => ({error}));
    if (attempt !== this.#attempt) return;
    Object.assign(this, outcome);
    const isFinal = this.error?.code === 'ACCESS_DENIED';
    if (!isFinal) this.#timer = setTimeout(() => this.refresh(), this.#intervalMs);
    this.#listeners.forEach(listener => listener());
  }
}

/** Calls `draw` now, and after each attempt of any of the feeds. */
export function watchAll(signal, feeds, draw) {
  feeds.forEach(feed => feed.watch(signal, draw));
  draw();
}
