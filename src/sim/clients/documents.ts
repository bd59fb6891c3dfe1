/**
 * The workload's commands on JSON documents. Keys of class `n` hold a counter, and keys of class `u` an array that is
 * appended to. Hot documents are created at the start, as long texts. The others are created by the first client that
 * uses them, on either side of a network partition.
 */

/** The initial text of a hot document. It is long enough that the object with the counter is stored in parts. */
export const HOT_DOCUMENT = JSON.stringify({ n: 0, twin: 0, list: Array(500).fill('element') });

const MAKE_AND_WRITE = `
redis.call('JSON.SET', KEYS[1], '$', '{}', 'NX')
redis.call('JSON.SET', KEYS[1], ARGV[3], ARGV[1], 'NX')
return redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))`;

const isHot = (key: string) => key[1] === 'h';

export function increment(key: string, dice: number): string[] {
  if (!isHot(key)) return ['EVAL', MAKE_AND_WRITE, '1', key, '0', 'JSON.NUMINCRBY', 'n', '1'];
  return ['JSON.NUMINCRBY', key, dice < 0.7 ? 'n' : '["twin","n"]', '1'];
}

export function addElement(key: string, text: string, dice: number): string[] {
  if (!isHot(key)) return ['EVAL', MAKE_AND_WRITE, '1', key, '[]', 'JSON.ARRAPPEND', 'list', `"${text}"`];
  return ['JSON.ARRINSERT', key, 'list', String(Math.floor(dice * 4)), `{"text":"${text}"}`];
}

export const readDocument = (key: string) => ['JSON.GET', key, key.startsWith('n') ? 'n' : 'list'];
