/** Declares the present names of two classes of `node:sqlite`, which `@types/node` knows only by their former ones. */
declare module 'node:sqlite' {
  class Database extends DatabaseSync {}
  type Statement = StatementSync;
}
