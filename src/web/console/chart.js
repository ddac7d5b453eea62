// Line and bar charts. Only the lines are SVG, and they stretch to any width; labels are HTML, and keep their size.

import {h} from './dom.js';

/** Rounds away from zero to 1, 2, 4, 6 or 8 times a power of ten, so that half of it is a round number too. */
function roundBound(value) {
  if (value === 0) return 0;
  const power = 10 ** Math.floor(Math.log10(Math.abs(value)));
  return Math.sign(value) * power * [1, 2, 4, 6, 8, 10].find(step => step * power >= Math.abs(value));
}

function rangeOf(values) {
  const low = roundBound(values.reduce((a, b) => Math.min(a, b), 0));
  return [low, roundBound(values.reduce((a, b) => Math.max(a, b), 0)) || (low === 0 ? 1 : 0)];
}

/** Returns the path through `[x, y]` points, with gaps where `y` is missing. A single point becomes a dot. */
function pathOf(points) {
  const step = ([x, y], at) => {
    if (y == null) return '';
    return `${points[at - 1]?.[1] == null ? 'M' : 'L'}${x.toFixed(2)} ${y.toFixed(2)}h0`;
  };
  return points.map(step).join('');
}

/**
 * A chart of `series` (`{name, values, tone}`) over the ascending numbers `xs`. `domain` is the range of the x axis,
 * and `ends` are its two labels. `describe(at)` names a point when the pointer is over it.
 */
export function lineChart({label, xs, series, domain: [first, last], ends, format, describe}) {
  const [low, high] = rangeOf(series.flatMap(({values}) => values.filter(Number.isFinite)));
  const left = x => 100 * (x - first) / (last - first || 1);
  const top = y => Number.isFinite(y) ? 100 * (high - y) / (high - low) : null;
  const line = ({values, tone = ''}) => h(`path.${tone}`, {d: pathOf(xs.map((x, at) => [left(x), top(values[at])]))});
  const onpointermove = ({currentTarget: plot, clientX}) => {
    if (xs.length === 0) return;
    const box = plot.getBoundingClientRect();
    const distance = x => Math.abs(left(x) - 100 * (clientX - box.left) / box.width);
    const at = xs.reduce((best, x, at) => distance(x) < distance(xs[best]) ? at : best, 0);
    const readings = series.map(({name, values}) => h('div', `${name}: ${format(values[at])}`));
    plot.querySelector('.cursor')?.remove();
    plot.append(h(`div.cursor.${left(xs[at]) > 50 ? 'flipped' : ''}`, {style: `left: ${left(xs[at])}%`},
      h('div.tip', h('strong', describe(at)), readings)));
  };
  const onpointerleave = ({currentTarget: plot}) => plot.querySelector('.cursor')?.remove();
  return h('div.chart', {role: 'img', 'aria-label': label},
    h('div.y-axis', [high, (high + low) / 2, low].map(value => h('span', format(value)))),
    h('div.plot', {onpointermove, onpointerleave},
      h('svg', {viewBox: '0 0 100 100', preserveAspectRatio: 'none'}, series.map(line))),
    h('div.x-axis', ends.map(end => h('span', end))));
}

/** Horizontal bars for `{label, value, text}`. Negative values extend to the left of zero. */
export function barChart(bars) {
  const values = bars.map(bar => bar.value).filter(Number.isFinite);
  const [low, high] = [Math.min(0, ...values), Math.max(0, ...values)];
  const percent = size => 100 * size / (high - low || 1);
  const style = value => `margin-left: ${percent(Math.min(value, 0) - low)}%; width: ${percent(Math.abs(value))}%`;
  return h('div.bars', bars.map(({label, value, text}) => [
    h('span.label', {title: label}, label),
    h('span.track', Number.isFinite(value) && h('span', {style: style(value)})),
    h('span.number', text),
  ]));
}
