/**
 * Tells listeners that a key has changed, whether through a command, its deadline or another node. Clients that wait
 * for keys listen, and clients that cache them.
 */
export type Hear = (db: number, key: string) => void;

export class KeyListeners {
  /** Null while nobody listens, so that a change costs only one comparison then. */
  tell: Hear | null = null;
  private readonly listeners = new Set<Hear>();

  /** Adds a listener, or removes it. */
  listen(hear: Hear, wanted: boolean): void {
    if (this.listeners.has(hear) === wanted) return;
    if (wanted) this.listeners.add(hear);
    else this.listeners.delete(hear);
    const all = [...this.listeners];
    if (all.length < 2) this.tell = all[0] ?? null;
    else
      this.tell = (db, key) => {
        for (const one of all) one(db, key);
      };
  }

  /** Runs something that looks like a change of keys but changes none for clients. */
  without(run: () => void): void {
    const { tell } = this;
    this.tell = null;
    run();
    this.tell = tell;
  }
}
