// Formats quantities for reading. Values of SQL results are never formatted here: they keep all their digits.

const NONE = '–';
const grouped = new Intl.NumberFormat('en-US');
const short = new Intl.NumberFormat('en-US', {notation: 'compact', maximumSignificantDigits: 3});
const threeDigits = new Intl.NumberFormat('en-US', {maximumSignificantDigits: 3});
const conjunction = new Intl.ListFormat('en-GB');

export const count = value => value == null ? NONE : grouped.format(value);
export const compact = value => value == null ? NONE : short.format(value);
export const plural = (number, noun) => `${count(number)} ${noun}${Number(number) === 1 ? '' : 's'}`;
export const sum = (items, valueOf) => items.reduce((total, item) => total + Number(valueOf(item) ?? 0), 0);
/** Like `sum`, but null if any value is unknown. */
export const knownSum = (items, valueOf) => items.some(item => valueOf(item) == null) ? null : sum(items, valueOf);

export function bytes(value) {
  if (value == null) return NONE;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = units.findIndex((_, at) => value < 1000 * 1024 ** at);
  return `${threeDigits.format(value / 1024 ** power)} ${units[power]}`;
}

export function duration(seconds) {
  if (seconds == null) return NONE;
  const units = [[172800, 86400, 'd'], [7200, 3600, 'h'], [120, 60, 'min'], [1, 1, 's'], [1e-3, 1e-3, 'ms']];
  const [, size, unit] = units.find(([from]) => seconds >= from) ?? [0, 1e-6, 'µs'];
  return Number(seconds) === 0 ? '0' : `${threeDigits.format(seconds / size)} ${unit}`;
}

/** Formats a TIMESTAMPTZ, such as `2026-01-31 08:00:00+00`, as "5 min ago" or "in 2 h". */
export function relative(timestamp) {
  if (timestamp == null) return NONE;
  const seconds = Math.round((Date.parse(timestamp.replace(' ', 'T').replace(/\+00$/, 'Z')) - Date.now()) / 1000);
  const size = Math.abs(seconds);
  const unit = [[172800, 86400], [7200, 3600], [120, 60]].find(([from]) => size >= from)?.[1] ?? 1;
  const text = duration(Math.round(size / unit) * unit);
  return seconds === 0 ? 'now' : seconds < 0 ? `${text} ago` : `in ${text}`;
}

/** Joins names for a sentence, and abbreviates a long list. */
export function names(all) {
  return conjunction.format(all.length > 4 ? [...all.slice(0, 3), `${all.length - 3} more`] : all);
}

/** Compares by name, with i2 before i10. */
export const byName = (a, b) => a.name.localeCompare(b.name, 'en', {numeric: true});

export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}
