/**
 * Log-linear histograms of durations in microseconds, as in HdrHistogram. Each power of two has the same number of
 * buckets, so a percentile has the same relative error everywhere, and a few hundred counters reach from 1 µs to
 * minutes.
 *
 * There are 2^`bits` buckets for each power of two, and durations below twice that number are exact. The caller owns
 * the array of counts, so nothing is allocated here.
 */

const MAX_USEC = 0x7fffffff;

export function bucketOf(usec: number, bits: number): number {
  if (usec < 2 << bits) return usec > 0 ? usec | 0 : 0;
  const v = usec > MAX_USEC ? MAX_USEC : usec | 0;
  const octave = 31 - Math.clz32(v);
  return ((octave - bits + 1) << bits) + ((v >>> (octave - bits)) & ((1 << bits) - 1));
}

/** Largest duration that falls into a bucket. */
export function bucketEnd(index: number, bits: number): number {
  if (index < 2 << bits) return index;
  const octave = (index >>> bits) + bits - 1;
  const step = index & ((1 << bits) - 1);
  return 2 ** octave + (step + 1) * 2 ** (octave - bits) - 1;
}

/** Returns the bucket that contains the given percentile, or -1 if the histogram is empty. */
export function bucketAt(counts: Uint32Array | Float64Array, percent: number): number {
  let total = 0;
  for (let i = 0; i < counts.length; i++) total += counts[i];
  if (total === 0) return -1;
  const wanted = Math.max(1, Math.ceil((percent / 100) * total));
  let seen = 0;
  for (let i = 0; i < counts.length; i++) {
    seen += counts[i];
    if (seen >= wanted) return i;
  }
  return counts.length - 1;
}
