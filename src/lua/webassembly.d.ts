/**
 * Declares the parts of WebAssembly that we use, because TypeScript has these types only in its library for browsers.
 */
declare namespace WebAssembly {
  class Module {
    constructor(bytes: Uint8Array);
    static imports(module: Module): { name: string }[];
  }
  class Instance {
    constructor(module: Module, imports: object);
    readonly exports: Record<string, unknown>;
  }
  class RuntimeError extends Error {}
  interface Memory {
    readonly buffer: ArrayBuffer;
    grow(pages: number): number;
  }
  interface Table {
    // biome-ignore lint/suspicious/noExplicitAny: functions of every type stand in one table
    get(at: number): any;
    set(at: number, value: unknown): void;
    grow(by: number): number;
  }
  interface Global {
    value: number;
  }
}
