/** What JSON documents of several shapes cost on one node: room, processor time, and how long others wait. */

import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { operate, processorUs } from './processes.ts';
import { endServer, startServer } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const DEPTH = 16;
/** Text that is set, and printed, for one figure. */
const TOTAL_BYTES = 50e6;
const WAIT_ROUNDS = 9;

const times = <T>(length: number, make: (i: number) => T) => Array.from({ length }, (_, i) => make(i));
const order = (id: number) => ({
  id,
  customer: { name: `Customer ${id}`, city: 'Ulm' },
  lines: times(2, (k) => ({ article: `A-${id + k}`, count: k + 1, price: 19.99 })),
  paid: false,
});

const SHAPES: [what: string, document: unknown, path: (n: number) => string][] = [
  ['an order', order(1), () => '$.customer.city'],
  ['12 orders', times(12, order), (n) => `$[${n % 12}].paid`],
  ['6,000 orders', times(6000, order), (n) => `$[${(n * 7) % 6000}].paid`],
  ['50,000 floats', times(50_000, Math.sin), (n) => `$[${(n * 61) % 50_000}]`],
  ['70,000 short members', Object.fromEntries(times(70_000, (i) => [`m${i}`, i])), (n) => `$.m${(n * 61) % 70_000}`],
];

/** The longest ms of another client's PING while the command runs; the middle of several rounds. */
async function othersWait(client: Pipeline, other: Pipeline, command: string[]): Promise<number> {
  const waits: number[] = [];
  for (let round = 0; round < WAIT_ROUNDS; round++) {
    let isDone = false;
    let longest = 0;
    const reply = client.call(...command).finally(() => (isDone = true));
    while (!isDone) {
      const at = performance.now();
      await other.call('PING');
      longest = Math.max(longest, performance.now() - at);
      await sleep(1);
    }
    await reply;
    waits.push(longest);
  }
  return waits.sort((a, b) => a - b)[WAIT_ROUNDS >> 1];
}

export async function jsonTable(count = 50_000): Promise<string> {
  const started = await startServer('gramme', 'everysec');
  const { port } = started.server;
  const { pid } = started.server.child;
  const [client, other] = [await Pipeline.connect(port), await Pipeline.connect(port)];
  const cost = async (command: (n: number) => string[], n: number) => {
    const run = (most: number) => operate([port], (i) => [command(i)], most, n < 1000 ? 1 : DEPTH);
    await run(Math.ceil(n / 5));
    const before = processorUs(pid, 'main');
    await run(n);
    return `${thousands((processorUs(pid, 'main') - before) / n)} us`;
  };
  const rows: Row[] = [];
  try {
    for (const [what, document, path] of SHAPES) {
      const text = JSON.stringify(document);
      const [set, get] = [
        ['JSON.SET', 'k', '$', text],
        ['JSON.GET', 'k'],
      ];
      const n = Math.min(count, Math.ceil(TOTAL_BYTES / text.length));
      const whole = [await cost(() => set, n), await cost(() => get, n)];
      const bytes = Number((await client.call('JSON.DEBUG', 'MEMORY', 'k')).slice(1));
      const wait = Math.max(await othersWait(client, other, set), await othersWait(client, other, get));
      const write = await cost((i) => ['JSON.SET', 'k', path(i % 1000), String(i)], count);
      rows.push([
        what,
        thousands(text.length),
        (bytes / text.length).toFixed(2),
        ...whole,
        write,
        `${wait.toFixed(0)} ms`,
      ]);
    }
    const hset = await cost((i) => ['HSET', 'h', 'f', String(i)], count);
    const head = ['', 'bytes', 'stored, times that', 'set whole', 'get whole', 'set a path', 'others wait'];
    return markdown(
      rows,
      [`${machine()}; one client; an \`HSET\` takes ${hset}; the longest wait in the middle of ${WAIT_ROUNDS} rounds`],
      head,
    );
  } finally {
    client.close();
    other.close();
    await endServer(started);
  }
}
