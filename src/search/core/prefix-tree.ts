/**
 * A radix tree that finds the values whose prefixes match a key. A lookup takes time in proportion to the key's length
 * and the matches, however many other prefixes there are.
 */

interface Node<T> {
  /** The characters between the parent and this node. */
  label: string;
  /** The children by the first character of their labels. */
  children: Map<number, Node<T>> | null;
  values: Set<T> | null;
}

const nodeOf = <T>(label: string): Node<T> => ({ label, children: null, values: null });

function adopt<T>(parent: Node<T>, child: Node<T>): Node<T> {
  (parent.children ??= new Map()).set(child.label.charCodeAt(0), child);
  return child;
}

export class PrefixTree<T> {
  private readonly root = nodeOf<T>('');

  add(prefix: string, value: T): void {
    let node = this.root;
    for (let at = 0; at < prefix.length; at += node.label.length) {
      const child = node.children?.get(prefix.charCodeAt(at)) ?? adopt(node, nodeOf<T>(prefix.slice(at)));
      const { label } = child;
      let same = 1;
      while (same < label.length && label[same] === prefix[at + same]) same++;
      if (same === label.length) node = child;
      else {
        node = adopt(node, nodeOf(label.slice(0, same)));
        child.label = label.slice(same);
        adopt(node, child);
      }
    }
    (node.values ??= new Set()).add(value);
  }

  delete(prefix: string, value: T): void {
    const path = [this.root];
    for (let at = 0; at < prefix.length; at += path.at(-1)!.label.length) {
      const child = this.childOn(path.at(-1)!, prefix, at);
      if (child === null) return;
      path.push(child);
    }
    let node = path.pop()!;
    if (node.values?.delete(value) && node.values.size === 0) node.values = null;
    // A node without values stays only where the tree branches.
    for (; path.length > 0 && node.values === null && (node.children?.size ?? 0) < 2; node = path.pop()!) {
      const parent = path.at(-1)!;
      const [heir] = node.children?.values() ?? [];
      if (heir === undefined) parent.children!.delete(node.label.charCodeAt(0));
      else adopt(parent, Object.assign(heir, { label: node.label + heir.label }));
    }
  }

  /** Passes each value to `use`, once for each of its prefixes that `key` begins with. */
  forEachMatch(key: string, use: (value: T) => void): void {
    let at = 0;
    for (let node: Node<T> | null = this.root; node !== null; node = this.childOn(node, key, at)) {
      at += node.label.length;
      if (node.values !== null) for (const value of node.values) use(value);
    }
  }

  /** Returns true if the bytes from `start` on begin with any prefix. It allocates nothing. */
  matchesBytes(bytes: Uint8Array, start: number): boolean {
    let at = start;
    for (let node = this.root; node.values === null;) {
      const child = node.children?.get(bytes[at]);
      if (child === undefined) return false;
      const { label } = child;
      for (let i = 1; i < label.length; i++) if (bytes[at + i] !== label.charCodeAt(i)) return false;
      at += label.length;
      node = child;
    }
    return true;
  }

  /** Returns the child whose label comes next in `key`, or null. */
  private childOn(node: Node<T>, key: string, at: number): Node<T> | null {
    const child = at < key.length ? node.children?.get(key.charCodeAt(at)) : undefined;
    return child !== undefined && key.startsWith(child.label, at) ? child : null;
  }
}
