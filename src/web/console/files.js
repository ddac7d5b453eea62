// Converts the rows of a result to text, for cells and for files.

const NUMERIC = ['smallint', 'integer', 'bigint', 'unsigned', 'real', 'double', 'decimal', 'numeric'];

export const isNumeric = column => NUMERIC.includes(column.type);

/** Returns the text of a value that is not NULL. Arrays are written as in SQL. */
export function textOf(value) {
  if (!Array.isArray(value)) return value.digits ?? String(value);
  const quoted = item => /^$|^null$|[\s,{}"\\]/i.test(item) ? `"${item.replace(/["\\]/g, '\\$&')}"` : item;
  return `{${value.map(item => item === null ? 'NULL' : typeof item === 'string' ? quoted(item) : textOf(item))}}`;
}

/** A REAL arrives as a double. Replaces each with the shortest number that means the same REAL. */
export function shortenReals({metadata, rows}) {
  const shortest = (real, digits = 1) => {
    const rounded = Number(real.toPrecision(digits));
    return rounded === real || Math.fround(rounded) === real ? rounded : shortest(real, digits + 1);
  };
  for (const at of [...metadata.keys()].filter(at => metadata[at].type === 'real')) {
    for (const row of rows) {
      const real = Number(textOf(row[at] ?? 0));
      if (real) row[at] = shortest(real);
    }
  }
}

/** Replaces the API's `inf` with SQL's `Infinity`. */
export function spellInfinities({metadata, rows}) {
  for (const at of [...metadata.keys()].filter(at => isNumeric(metadata[at]))) {
    for (const row of rows.filter(row => typeof row[at] === 'string')) row[at] = row[at].replace(/inf$/, 'Infinity');
  }
}

/** NULL is an empty field. A text that a spreadsheet would run as a formula gets an apostrophe in front. */
export function toCsv({metadata, rows}) {
  const field = (value, isNumber) => {
    if (value === null) return '';
    const text = isNumber ? textOf(value) : textOf(value).replace(/^[=+\-@\t\r]/, "'$&");
    return /^$|[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
  };
  const lines = rows.map(row => row.map((value, at) => field(value, isNumeric(metadata[at]))));
  return [metadata.map(column => field(column.name, false)), ...lines].map(fields => `${fields}\r\n`).join('');
}

/** Numbers keep all their digits. Columns with equal names get the suffixes _2, _3 and so on. */
export function toJsonLines({metadata, rows}) {
  const keys = new Set();
  for (const {name} of metadata) {
    let key = name;
    for (let number = 2; keys.has(key); number++) key = `${name}_${number}`;
    keys.add(key);
  }
  const names = [...keys].map(key => JSON.stringify(key));
  const json = value => Array.isArray(value) ? `[${value.map(json)}]` : value?.digits ?? JSON.stringify(value);
  return rows.map(row => `{${row.map((value, at) => `${names[at]}:${json(value)}`)}}\n`).join('');
}
