/** The fixed figures that a simulated process reads about its machine. */
import type { Host } from '../../ports/host.ts';

export const FAKE_HOST: Omit<Host, 'addresses'> = {
  pid: 1,
  os: 'sim',
  arch: 'sim',
  runtime: 'sim',
  residentBytes: () => 100 * 1024 * 1024,
  heapUsedBytes: () => 50 * 1024 * 1024,
  bufferBytes: () => 10 * 1024 * 1024,
  heapLimitBytes: () => 4 * 1024 * 1024 * 1024,
  totalMemoryBytes: () => 16 * 1024 * 1024 * 1024,
  idleShare: () => 1,
  cpu: () => ({ user: 0, system: 0 }),
  busyMs: () => 0,
  executable: 'sim',
};
