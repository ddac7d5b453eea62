// The entry point: the login form, the frame of the page, and the choice of the view by the URL's fragment.

import * as activity from './activity.js';
import {currentSession, database, databaseNames, get, logIn, logOut, sessionEvents} from './api.js';
import {h, render} from './dom.js';
import {Feed, watchAll} from './feed.js';
import {healthOf} from './health.js';
import {loadWithHistory} from './load.js';
import * as overview from './overview.js';
import * as programs from './programs.js';
import * as sql from './sql.js';
import * as tables from './tables.js';
import {button, dialog, failure, muted, sentence} from './widgets.js';

const VIEWS = [
  {path: 'overview', title: 'Overview', ...overview},
  {path: 'sql', title: 'SQL', ...sql},
  {path: 'activity', title: 'Activity', ...activity},
  {path: 'tables', title: 'Tables', ...tables},
  {path: 'programs', title: 'Programs', ...programs},
];
const REFRESH_MS = 2000;
const DATABASES_REFRESH_MS = 60000;
const THEME_KEY = 'picodata.theme';

const app = document.getElementById('app');
const logo = () => h('img', {src: 'console/icon.svg', alt: '', width: 22, height: 22});
/** Aborts when the login form or the frame is replaced. */
let screen = new AbortController();

function replaceScreen(...content) {
  screen.abort();
  screen = new AbortController();
  document.querySelectorAll('dialog').forEach(open => open.close());
  app.replaceChildren(...content);
  return screen.signal;
}

const systemDark = matchMedia('(prefers-color-scheme: dark)');
const systemTheme = () => systemDark.matches ? 'dark' : 'light';

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? systemTheme();
}

/** Switching back to the system's theme follows the system again. */
function switchTheme() {
  const theme = document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark';
  if (theme === systemTheme()) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, theme);
  applyTheme();
}

/** Returns why the instance is not ready, or ''. This needs no login, which may be impossible just then. */
async function unreadyReason() {
  const response = await fetch('health/ready');
  return response.status === 503 ? (await response.json()).message : '';
}

function showLogin(note) {
  const user = h('input', {name: 'user', autocomplete: 'username', autocapitalize: 'off', required: true});
  const password = h('input', {name: 'password', type: 'password', autocomplete: 'current-password'});
  const submit = h('button.primary', 'Log in');
  const [messages, readiness] = [h('div', note && h('p.notice', note)), h('div')];
  const onsubmit = async event => {
    event.preventDefault();
    submit.disabled = true;
    try {
      showConsole(await logIn(user.value, password.value));
    } catch (error) {
      render(messages, failure(error));
      password.select();
    }
    submit.disabled = false;
  };
  const signal = replaceScreen(h('main.login', h('form.panel', {onsubmit},
    h('h1.brand', logo(), 'picodata'), muted(`Log in to ${location.host} as a user of the cluster.`),
    readiness, h('label', 'User', user), h('label', 'Password', password), messages, submit)));
  const reason = new Feed(unreadyReason, 5000);
  reason.watch(signal, () =>
    render(readiness, reason.value && h('p.notice', sentence(`Not ready: ${reason.value}`))));
  document.title = 'Log in · picodata';
  user.focus();
}

function currentRoute() {
  const [, path, argument = ''] = location.hash.split('/');
  const view = VIEWS.find(it => it.path === path) ?? VIEWS[0];
  try {
    return {view, argument: decodeURIComponent(argument)};
  } catch {
    return {view, argument};
  }
}

/** Another database needs a new session of the editor, so choosing one loads the page again. */
function databaseChooser([main, ...others] = []) {
  const names = [...new Set([...others, ...database ? [database] : []])].sort();
  const onchange = ({target: {value}}) => { location.search = value && new URLSearchParams({database: value}); };
  return names.length > 0 && h('select', {'aria-label': 'Database', onchange},
    h('option', {value: ''}, main), names.map(name => h('option', {value: name, selected: name === database}, name)));
}

function header(session, status, databases) {
  const {tone, label} = healthOf(status);
  const link = view =>
    h('a', {href: `#/${view.path}`, 'aria-current': view === currentRoute().view ? 'page' : null}, view.title);
  const leave = () => logOut().then(() => showLogin(), error => dialog('You are not logged out', failure(error)));
  return [
    h('span.brand', logo(), h('span.cluster', status.value?.cluster ?? 'picodata')),
    h('nav', {'aria-label': 'Views'}, VIEWS.map(link)),
    h('div.tools',
      databaseChooser(databases.value ?? undefined),
      h('a.state', {href: '#/overview'}, h(`span.dot.${tone}`), label),
      h('span.muted.user', session.user, status.value && ` on ${status.value.name}`),
      button(h('span.half'), switchTheme, {class: 'quiet', 'aria-label': 'Switch between light and dark'}),
      button('Log out', leave, {class: 'quiet'})),
  ];
}

function showConsole(session) {
  const [bar, main] = [h('header.bar'), h('main', {tabindex: -1})];
  const signal = replaceScreen(bar, main);
  const status = new Feed(() => get('status'), REFRESH_MS);
  const load = new Feed(loadWithHistory(), REFRESH_MS);
  const databases = new Feed(databaseNames, DATABASES_REFRESH_MS);
  const drawHeader = () => render(bar, header(session, status, databases));
  let route = new AbortController();
  const navigate = () => {
    route.abort();
    route = new AbortController();
    const {view, argument} = currentRoute();
    const root = h('div.stack');
    main.replaceChildren(h('h1.unseen', view.title), root);
    main.focus({preventScroll: true});
    scrollTo(0, 0);
    document.title = `${argument || view.title} · picodata`;
    drawHeader();
    view.show(root, {session, status, load, argument, signal: route.signal, loginSignal: signal});
  };
  // The history of the charts also grows while other views are shown.
  watchAll(signal, [status, load, databases], drawHeader);
  addEventListener('hashchange', navigate, {signal});
  signal.addEventListener('abort', () => route.abort());
  sessionEvents.addEventListener('expired', () => showLogin('The session has ended. Log in again.'), {signal});
  navigate();
}

applyTheme();
systemDark.addEventListener('change', applyTheme);
const session = await currentSession();
if (session) showConsole(session);
else showLogin();
