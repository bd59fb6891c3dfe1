// Arranges key names in folders by splitting them at separators. A folder's content is computed when the folder is
// opened.

/**
 * A folder of key names.
 * @typedef {object} Folder
 * @property {string} prefix the common beginning of its keys, up to a separator
 * @property {string[]} keys two or more keys, including those of its subfolders
 */

const inOrder = new Intl.Collator('en', { numeric: true });

/**
 * Returns the index after the first separator from `from` on, or -1 if the name has none there.
 * @param {string} name
 * @param {number} from
 * @param {string} separators
 */
function endOfPart(name, from, separators) {
  for (let i = from; i < name.length && separators !== ''; i++) if (separators.includes(name[i])) return i + 1;
  return -1;
}

/**
 * Returns the keys' longest common prefix that ends with a separator. A folder that holds nothing but one other folder
 * is thereby joined with it.
 * @param {string} prefix
 * @param {string[]} keys
 * @param {string} separators
 */
function longestPrefix(prefix, keys, separators) {
  const [first] = keys;
  for (let from = prefix.length; ;) {
    const end = endOfPart(first, from, separators);
    const part = first.slice(from, end);
    if (end < 0 || !keys.every((key) => key.startsWith(part, from))) return first.slice(0, from);
    from = end;
  }
}

/**
 * Returns a folder's subfolders, and then its keys. A key that would be alone in a subfolder is listed directly.
 * @param {Folder} folder
 * @param {string} separators each character is one separator; '' gives a plain list
 * @returns {(Folder | string)[]}
 */
export function contentOf({ prefix, keys }, separators) {
  /** @type {Map<string, string[]>} */
  const groups = new Map();
  /** @type {string[]} */
  const own = [];
  for (const key of keys) {
    const end = endOfPart(key, prefix.length, separators);
    const group = key.slice(0, end);
    if (end < 0) own.push(key);
    else if (groups.has(group)) groups.get(group).push(key);
    else groups.set(group, [key]);
  }
  /** @type {Folder[]} */
  const folders = [];
  for (const [group, inside] of groups) {
    if (inside.length === 1) own.push(inside[0]);
    else folders.push({ prefix: longestPrefix(group, inside, separators), keys: inside });
  }
  return [...folders.sort((a, b) => inOrder.compare(a.prefix, b.prefix)), ...own.sort(inOrder.compare)];
}
