// Shows the lines of EXPLAIN and EXPLAIN ANALYZE as a tree.

import {h} from './dom.js';
import {bytes, duration, groupBy} from './format.js';
import {meter, muted} from './widgets.js';

const SECONDS = {ns: 1e-9, µs: 1e-6, ms: 1e-3, s: 1};

function parseLine(line) {
  const [, step, metrics = ''] = line.trim().match(/^(.*?)(?:, metrics=\[(.*)\])?$/s);
  const [, title, details = ''] = step.match(/^(.*?)(?:: (.*))?$/s);
  // The lines of the whole query and of a replicaset have their figures in place of details.
  const figures = metrics || (details.startsWith('rows=') ? details : '');
  const [, amount, unit] = figures.match(/\b(?:elapsed_compute|time)=([\d.]+) ?(ns|µs|ms|s)/) ?? [];
  return {
    title, metrics, figures,
    details: figures === details ? '' : details,
    rows: figures.match(/\b(?:output_)?rows=([^,]+)/)?.[1],
    // DataFusion reports 1 ns for a step that it does not time.
    seconds: amount * SECONDS[unit] > 1e-9 ? amount * SECONDS[unit] : null,
    children: [],
  };
}

/** Returns the roots of the steps, which are nested by the indentation of their lines. */
function parsePlan(lines) {
  const path = [{indent: -1, children: []}];
  for (const line of lines) {
    const step = {...parseLine(line), indent: line.search(/\S|$/)};
    while (path.at(-1).indent >= step.indent) path.pop();
    path.at(-1).children.push(step);
    path.push(step);
  }
  return nestFragments(path[0].children);
}

const RUN_TITLE = /^((?:Gather|Shuffle) \d+), (.*)/;
const STAGE_TITLE = /^Stage of (.*)/;
const flatten = steps => steps.flatMap(step => [step, ...flatten(step.children)]);

/** EXPLAIN ANALYZE lists the totals and the runs of each stage after the plan. Moves them to their gather or shuffle. */
function nestFragments(roots) {
  const linesOf = groupBy(roots, ({title}) => (title.match(STAGE_TITLE) ?? title.match(RUN_TITLE))?.[1] ?? '');
  const withRuns = (step, name, fragment) => {
    const [totals, ...runs] = linesOf.get(name) ?? [];
    linesOf.delete(name);
    if (!totals) return null;
    // A local run may have no lines of its own: its figures are then in the gather's copy of the fragment.
    const stepsOf = run => run.children.length === 0 && run.title.endsWith('(here)') ? [fragment] : run.children;
    const nested = run => ({...run, title: run.title.replace(RUN_TITLE, 'On $2'), children: stepsOf(run)});
    const details = [step.details, describeStage(totals.figures)].filter(Boolean).join('; ');
    return {...step, details, rows: totals.rows, children: runs.map(nested)};
  };
  flatten(linesOf.get('') ?? []).filter(step => step.title.startsWith('Gather from')).forEach((gather, at) => {
    const [fragment, ...broadcasts] = gather.children;
    const stage = withRuns(gather, `Gather ${at + 1}`, fragment);
    // A gather does not count its own rows.
    if (!stage) return delete gather.rows;
    const shuffles = flatten([fragment]).filter(step => /^Shuffle \d+$/.test(step.title));
    const earlier = shuffles.map(shuffle => withRuns(shuffle, shuffle.title) ?? {...shuffle, children: []});
    Object.assign(gather, stage, {children: [...stage.children, ...earlier, ...broadcasts]});
  });
  return [...linesOf.values()].flat();
}

function describeStage(figures) {
  const [, sent, memory, slowest] = figures.match(/bytes=(\d+), memory=(\d+), slowest=(.*)/) ?? [];
  return slowest && `${bytes(Number(sent))} sent, ${bytes(Number(memory))} of memory, slowest: ${slowest}`;
}

export function planTree(lines) {
  const roots = parsePlan(lines);
  const whole = Math.max(...flatten(roots).map(step => step.seconds ?? 0));
  const branch = ({title, details, metrics, rows, seconds, children}) => {
    const line = h('span.step',
      h('span.what', {title: metrics || null}, h('strong', title), ' ', details && h('code.muted', details)),
      h('span.cost', rows && muted(`${rows} ${rows === '1' ? 'row' : 'rows'}`),
        h('span.time', seconds != null && [duration(seconds), meter(seconds, whole, 'Share of the time')])));
    if (children.length === 0) return h('li.leaf', line);
    return h('li', h('details', {open: true}, h('summary', line), h('ul', children.map(branch))));
  };
  return h('ul.plan', roots.map(branch));
}
