// Turns the errors of the console and of the nodes into sentences for people.

/** @type {[RegExp, string][]} */
const SENTENCES = [
  [/^NOPERM User (\S+) has no permissions to run the '(.*)' command/, 'The user $1 may not run the command $2'],
  [/^NOPERM .*key/, "The console's user may not use this key"],
  [/^(?:WRONGPASS|NOAUTH) /, "The node no longer accepts the console's password. Start the console again"],
  [/^WRONGTYPE /, 'Somebody else has given the key another type. Read the key again'],
  [/^ERR value is not a valid float/, 'The score must be a number'],
  [/^OOM /, 'The node has no memory left for this'],
  [/^LOADING /, 'The node is still starting. Try again in a moment'],
  [/^INDOUBT /, 'The nodes could not confirm the change, so it may or may not have been made. Read the key again'],
  [/^(?:NOREPLICAS|CLUSTERDOWN) (.*)/, 'Too few nodes answer, so nothing was changed: $1'],
  [/\bECONNREFUSED (\S+)/, 'The node $1 does not answer'],
  [/^(?:ERR|TRYAGAIN|EXECABORT) (.*)/, '$1'],
];

/** @param {string} message */
export function sentenceOf(message) {
  let text = message;
  for (const [pattern, words] of SENTENCES) {
    const found = pattern.exec(message);
    if (found === null) continue;
    text = found[0].replace(pattern, words);
    break;
  }
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? '' : '.'}`;
}
