/**
 * Makes the servers of every benchmark use the SQLite that the image and the README's installation use. They would
 * otherwise prefer the package `sqlite3`, which a clone has.
 */
export const SQLITE = (process.env['GRAMME_SQLITE'] ??= 'node:sqlite');
