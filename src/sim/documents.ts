/**
 * The commands of the workload on JSON documents: keys `n` have a number that counts, and keys `u` an array that is
 * added to. Hot ones are made at the start, as long texts. The others are made by whoever comes first, on any side.
 */

/** The number is in a part of an object that is cut. */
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
