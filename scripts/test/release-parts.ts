/**
 * The parts of the release tier. `.ci/run --release PART` runs one of them, and `npm run release` requires all of them.
 * Each file with tests for that tier belongs to exactly one part.
 */
import type { TestFile } from './files.ts';

export const RELEASE_PARTS = ['simulator', 'programs', 'sizes'] as const;
export type ReleasePart = (typeof RELEASE_PARTS)[number];

/**
 * - `simulator`: everything that runs in simulated time, which needs only Node.js.
 * - `sizes`: large values and measurements of time and memory, which need the machine to themselves.
 * - `programs`: client programs, other servers, other versions of Node.js, and deployments.
 */
export function releasePartOf({ isolation }: TestFile): ReleasePart {
  if (isolation === 'simulated') return 'simulator';
  return isolation === 'exclusive' ? 'sizes' : 'programs';
}

/** Throws unless the name is that of a part. */
export function releasePartNamed(name: string): ReleasePart {
  const part = RELEASE_PARTS.find((one) => one === name);
  if (part === undefined) throw new Error(`"${name}" is no part of the release tier: ${RELEASE_PARTS.join(', ')}`);
  return part;
}
