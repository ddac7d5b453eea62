// Splits SQL text into tokens and statements. It does not parse: the server reports all syntax errors.
// The rules are those of `postgres::split`; test/sql/splitting.json has the cases on which both must agree.

export const KEYWORDS = new Set(`ADD ALL ALTER ANALYZE AND ANY AS ASC BEGIN BETWEEN BIGINT BOOLEAN BY CALL CASCADE CASE
  CAST CHECK COLUMN COMMIT CONFLICT CONSTRAINT CREATE CROSS DATE DECIMAL DEFAULT DELETE DESC DISTINCT DISTRIBUTED DO
  DOUBLE DROP ELSE END EXCEPT EXISTS EXPLAIN FALSE FILTER FOR FOREIGN FROM FULL FUNCTION GLOBALLY GRANT GROUP HAVING IF
  ILIKE IN INDEX INNER INSERT INT INTEGER INTERSECT INTERVAL INTO IS JOIN JSON KEY LATERAL LEFT LIKE LIMIT NOT NULL
  OFFSET ON OR ORDER OUTER OVER PARTITION PASSWORD PRIMARY PROCEDURE RECURSIVE REFERENCES RETURNING REVOKE RIGHT ROLE
  ROLLBACK SAVEPOINT SELECT SEQUENCE SET TABLE TEXT THEN TIER TIMESTAMP TIMESTAMPTZ TO TRUE TRUNCATE UNION UNIQUE UPDATE
  USER USING UUID VALUES VARCHAR VIEW WHEN WHERE WINDOW WITH`.split(/\s+/));

/** An unterminated string or name extends to the end of the text. */
const PATTERNS = [
  ['space', /\s+/y],
  ['comment', /--[^\r\n]*/y],
  ['string', /[eE]'(?:[^'\\]+|\\[^]?|'')*'?|'[^']*'?|(\$(?!\d)[\w\P{ASCII}]*\$)[^]*?(?:\1|$)/uy],
  ['name', /"[^"]*"?/y],
  ['number', /\d+\.?\d*(?:[eE][+-]?\d+)?/y],
  ['word', /[\w\P{ASCII}][\w$\P{ASCII}]*/uy],
  ['symbol', /[^]/uy],
];

/** Returns the end of the block comment at `start`. Block comments nest. */
function commentEnd(text, start) {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = start;
  for (let depth = 0, mark; (mark = marks.exec(text));) {
    depth += mark[0] === '/*' ? 1 : -1;
    if (depth === 0) return marks.lastIndex;
  }
  return text.length;
}

function tokenAt(text, start) {
  if (text.startsWith('/*', start)) return ['comment', commentEnd(text, start)];
  const [kind, pattern] = PATTERNS.find(([, pattern]) => {
    pattern.lastIndex = start;
    return pattern.test(text);
  });
  return [kind, pattern.lastIndex];
}

/** Returns `{kind, text, start, end}` for each token, including white space. */
export function tokenize(source) {
  const tokens = [];
  for (let start = 0; start < source.length; start = tokens.at(-1).end) {
    const [kind, end] = tokenAt(source, start);
    const text = source.slice(start, end);
    tokens.push({kind: kind === 'word' && KEYWORDS.has(text.toUpperCase()) ? 'keyword' : kind, text, start, end});
  }
  return tokens;
}

/** Returns the index of the semicolon that ends the statement at `first`, or the number of words. */
function statementEnd(words, first) {
  const isRoutine = /^CREATE (OR REPLACE )?(FUNCTION|PROCEDURE) /.test(words.slice(first, first + 5).join(' '));
  for (let at = first, parentheses = 0, blocks = 0; at < words.length; at++) {
    const word = words[at];
    if (word === ';' && parentheses === 0 && blocks === 0) return at;
    if (word === '(') parentheses++;
    else if (word === ')' && parentheses > 0) parentheses--;
    else if (isRoutine && word === 'BEGIN' && words[at + 1] === 'ATOMIC' || word === 'CASE' && blocks > 0) blocks++;
    else if (word === 'END' && blocks > 0) blocks--;
  }
  return words.length;
}

/** Returns the calls that run a script: `{text, start, end, words}` for each statement. `words` are in upper case. */
export function splitCalls(source) {
  const tokens = tokenize(source).filter(token => token.kind !== 'space' && token.kind !== 'comment');
  const [words, calls] = [tokens.map(token => token.text.toUpperCase()), []];
  for (let first = 0, after; first < tokens.length; first = after + 1) {
    after = statementEnd(words, first);
    if (after === first) continue;
    const [start, end] = [tokens[first].start, tokens[after - 1].end];
    calls.push({text: source.slice(start, end), start, end, words: words.slice(first, after)});
  }
  return calls;
}

/** Returns the line and column of an offset, with an excerpt that points at it. */
export function describePosition(source, offset) {
  const lines = source.slice(0, offset).split('\n');
  const before = [...lines.at(-1)];
  const shown = before.slice(-48);
  const excerpt = (shown.join('') + source.slice(offset, offset + 24).split('\n')[0]).replaceAll('\t', ' ');
  return `line ${lines.length}, column ${before.length + 1}\n  ${excerpt}\n  ${' '.repeat(shown.length)}^`;
}

/** Returns DELETE or UPDATE if the statement, or a query of its WITH, is one without a WHERE of its own. */
export function unfilteredChange({words}) {
  const byDepth = [undefined];
  for (const [at, word] of words.entries()) {
    const mayBeVerb = at === 0 || words[0] === 'WITH' && ['(', ')'].includes(words[at - 1]);
    if (word === ')' && byDepth[0]) break;
    if (word === '(') byDepth.unshift(undefined);
    else if (word === ')') byDepth.shift();
    else if (word === 'WHERE') byDepth[0] = undefined;
    else if (mayBeVerb && ['DELETE', 'UPDATE'].includes(word)) byDepth[0] = word;
  }
  return byDepth[0];
}

const SCHEMA_VERBS = ['CREATE', 'ALTER', 'DROP', 'TRUNCATE', 'COMMENT', 'GRANT', 'REVOKE', 'REASSIGN'];

/** Decides only what the page shows and reloads. */
export const changesSchema = ({words}) => SCHEMA_VERBS.includes(words[0]);

export function quoteName(name) {
  const isPlain = /^[a-z_][a-z0-9_]*$/.test(name) && !KEYWORDS.has(name.toUpperCase());
  return isPlain ? name : `"${name.replaceAll('"', '""')}"`;
}
