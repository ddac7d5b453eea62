// Builds and updates the page. Strings only ever become text nodes and attribute values, never markup.

const SVG_TAGS = new Set(['svg', 'path']);
const HANDLERS = ['onclick', 'onchange', 'oninput', 'onkeydown', 'onsubmit', 'onpointerdown', 'onpointermove',
  'onpointerleave'];

const nodesOf = children => children.flat(Infinity)
  .filter(child => child != null && child !== false && child !== '')
  .map(child => child instanceof Node ? child : document.createTextNode(child));

/** Creates an element: `h('a.tab.wide', {href, onclick}, 'text', [children])`. The attributes are optional. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (value == null || value === false && !name.startsWith('aria-')) continue;
    if (HANDLERS.includes(name)) element[name] = value;
    else setAttribute(element, name, value);
  }
  element.classList.add(...classes.filter(Boolean));
  element.append(...nodesOf(children));
  return element;
}

function setAttribute(element, name, value) {
  // The content security policy forbids the attribute `style`, but not the CSS object model.
  if (name === 'style') element.style.cssText = value;
  else element.setAttribute(name, value);
}

/**
 * Makes the children of `parent` equal to `children`, and reuses its nodes, so that a refresh keeps the focus, the
 * selection and scroll positions. An element with `data-key` is reused only for the same key.
 */
export function render(parent, ...children) {
  const wanted = nodesOf(children);
  const keys = new Set(wanted.map(keyOf));
  const byKey = new Map();
  for (const old of [...parent.children].filter(keyOf)) {
    if (keys.has(keyOf(old))) byKey.set(keyOf(old), old);
    else old.remove();
  }
  wanted.forEach((node, at) => {
    const here = parent.childNodes[at] ?? null;
    const old = keyOf(node) ? byKey.get(keyOf(node)) : here && !keyOf(here) && here;
    byKey.delete(keyOf(node));
    const next = old?.nodeName === node.nodeName ? update(old, node) : node;
    if (next !== here) parent.insertBefore(next, here);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

const keyOf = node => node.dataset?.key;

function update(old, node) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  for (const name of old.getAttributeNames()) {
    // The user opens and closes a <details>.
    if (!node.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
  for (const {name, value} of node.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  for (const name of HANDLERS) old[name] = node[name];
  render(old, ...node.childNodes);
  return old;
}
