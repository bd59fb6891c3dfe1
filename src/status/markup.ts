/**
 * Pictures as data: a tree of elements, which a server writes as text and `gramme console` hands to a browser that
 * builds the same elements. What comes from other nodes is text in both.
 */

export type Attributes = Readonly<Record<string, string | number>>;

/** An element: its name, its attributes, and what is in it. */
export type Drawn = readonly [tag: string, attributes: Attributes, ...children: (Drawn | string)[]];

const ESCAPES: Record<string, string> = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;', "'": '&#39;' };

/** Zones, hosts and addresses are what other nodes say of themselves. */
export function escapeHtml(text: string): string {
  return text.replace(/[&<>"']/g, (c) => ESCAPES[c]);
}

export function toHtml(drawn: Drawn | string): string {
  if (typeof drawn === 'string') return escapeHtml(drawn);
  const [tag, attributes, ...children] = drawn;
  const given = Object.entries(attributes).map(([name, value]) => ` ${name}="${escapeHtml(String(value))}"`);
  return `<${tag}${given.join('')}>${children.map(toHtml).join('')}</${tag}>`;
}
