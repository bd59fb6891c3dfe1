// @isolation shared
/** Small applications with common client libraries. They are one test file, so that they share their servers. */
import './programs/binary-values.ts';
import './programs/cache-aside.ts';
import './programs/client-side-cache.ts';
import './programs/elsewhere.ts';
import './programs/feature-flags.ts';
import './programs/ioredis.ts';
import './programs/locks.ts';
import './programs/node-redis.ts';
import './programs/queues.ts';
import './programs/rate-limiter.ts';
import './programs/redis-cli.ts';
import './programs/redis-om.ts';
import './programs/sessions.ts';
import './programs/socket-io.ts';
import './programs/wide-scripts.ts';
import { cases } from '../../src/sim/effort.ts';
import { definePrograms } from './programs/targets.ts';

// LangChain takes longer to load than its tests take, so `npm test` does not load it.
for (const load of cases([], [() => import('./programs/langchain.ts')])) await load();

definePrograms();
