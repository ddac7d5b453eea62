// The client of /api/v1 (docs/http-api.md).

const TOKEN_KEY = 'picodata.token';
/** The timeout of everything but the editor's statements. It is longer than any wait of the server. */
const TIMEOUT_MS = 15000;
const SYSTEM_QUERY_TIMEOUT_S = 5;

/** The database that this tab shows; undefined for the main one. */
export const database = new URLSearchParams(location.search).get('database') ?? undefined;

/** Fires `expired` when the server no longer accepts the session. */
export const sessionEvents = new EventTarget();

// Tabs share the session. After a login or logout in another, this one must not go on under the name that it shows.
addEventListener('storage', event => event.key === TOKEN_KEY && location.reload());

export class ApiError extends Error {
  /** `isUnanswered` means that the instance may have got the request, but that no response of it has arrived. */
  constructor({code, message, hint, position}, {status, isUnanswered = false} = {}) {
    super(message);
    Object.assign(this, {code, hint, position, status, isUnanswered});
  }
}

/** Parses JSON, and returns a number as `{digits}` if a double would change its digits. */
export function parseExact(json) {
  // A pattern for a whole string would need stack space for each of its escapes.
  const tokens = /\\.|"|-?\d[\d.eE+-]*/g;
  const parts = [];
  let [copied, isInString] = [0, false];
  for (const {0: token, index} of json.matchAll(tokens)) {
    if (token === '"') isInString = !isInString;
    else if (!isInString && String(Number(token)) !== token) {
      parts.push(json.slice(copied, index), `{"digits":"${token}"}`);
      copied = index + token.length;
    }
  }
  return JSON.parse(parts.join('') + json.slice(copied));
}

/** Sends a request. Throws an `ApiError`. */
export async function request(method, path, body, {timeoutMs = TIMEOUT_MS, parse = JSON.parse, keepalive} = {}) {
  const token = localStorage.getItem(TOKEN_KEY);
  const headers = {'Content-Type': 'application/json', 'X-CSRF-Token': token ?? ''};
  let response, text;
  try {
    const signal = timeoutMs ? AbortSignal.timeout(timeoutMs) : null;
    response = await fetch(`api/v1/${path}`, {method, headers, body: body && JSON.stringify(body), signal, keepalive});
    text = await response.text();
  } catch {
    const hint = 'Check that its process runs, or open the console of another instance';
    const message = `The instance at ${location.host} does not respond`;
    throw new ApiError({code: 'NO_RESPONSE', message, hint}, {isUnanswered: true});
  }
  if (response.ok) return parse(text);
  const isOfSession = path !== 'session' && token === localStorage.getItem(TOKEN_KEY);
  if (response.status === 401 && isOfSession) sessionEvents.dispatchEvent(new Event('expired'));
  // A proxy's error is not JSON.
  const isOurs = response.headers.get('Content-Type') === 'application/json' && JSON.parse(text).error;
  throw new ApiError(isOurs || {code: `HTTP ${response.status}`, message: text.slice(0, 200) || response.statusText},
    {status: response.status, isUnanswered: !isOurs && response.status >= 500});
}

export const get = path => request('GET', path);
export const post = (path, body) => request('POST', path, body);

/** Queries system tables, and returns the rows as objects. */
async function selectIn(database, text, params) {
  const {metadata, rows} = await post('sql', {text, params, options: {timeout: SYSTEM_QUERY_TIMEOUT_S, database}});
  return rows.map(row => Object.fromEntries(metadata.map(({name}, at) => [name, row[at]])));
}

export const select = (text, ...params) => selectIn(undefined, text, params);
/** Like `select`, in the database of this tab. */
export const selectInDatabase = (text, ...params) => selectIn(database, text, params);

/** Returns the names of the databases that the user may connect to, with the main one first. */
export async function databaseNames() {
  const text = `SELECT datname FROM pg_catalog.pg_database
    WHERE datallowconn AND has_database_privilege(oid, 'CONNECT') ORDER BY oid`;
  return (await select(text)).map(it => it.datname);
}

/** Returns the current session, or null. */
export async function currentSession() {
  if (!localStorage.getItem(TOKEN_KEY)) return null;
  return get('session').catch(() => null);
}

export async function logIn(user, password) {
  // After wrong passwords the server delays its response by up to 30 s.
  const session = await request('POST', 'session', {user, password}, {timeoutMs: 45000});
  localStorage.setItem(TOKEN_KEY, session.csrf_token);
  return session;
}

export async function logOut() {
  await request('DELETE', 'session');
  localStorage.removeItem(TOKEN_KEY);
}
