// @isolation shared @quick
/** TLS for clients and for the bus, with a temporary CA made by `openssl`. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as net from 'node:net';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, type TestContext } from 'node:test';
import * as tls from 'node:tls';
import { validFor } from '../../../compat-tests/harness/certificates.ts';
import { needs } from '../../../compat-tests/harness/programs.ts';
import { DEADLINE_MS, eventually, sleep } from '../../../compat-tests/harness/waiting.ts';
import { GrammeError } from '../../base/errors.ts';
import { Bus } from '../../cluster/bus/bus.ts';
import { IGNORE_BUS_EVENTS } from '../../cluster/bus/listener.ts';
import type { Connection, TlsOptions } from '../../ports/transport.ts';
import { areLinked, BusNode, send } from '../../sim/bus-node.ts';
import { cases, scaledTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { systemClock, systemRandom, systemTimers } from '../os/system.ts';
import { TcpTransport } from './tcp.ts';

/** The `openssl` of macOS must be told to name the curve, or Node.js refuses the certificate. */
const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-pkeyopt', 'ec_param_enc:named_curve'];

const skip = needs('openssl');
const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-tls-'));
after(() => fs.rmSync(dir, { recursive: true, force: true }));
const file = (name: string) => path.join(dir, name);
const openssl = (...args: string[]) => execFileSync('openssl', args, { cwd: dir, stdio: ['ignore', 'ignore', 'pipe'] });

function authority(name: string): void {
  const key = [...NEW_KEY, '-nodes', '-keyout', `${name}.key`];
  openssl('req', '-x509', ...key, '-out', `${name}.crt`, '-days', '2', '-subj', `/CN=${name}`);
}

function certificate(name: string, ca: string, pass?: string): void {
  const protect = pass === undefined ? ['-nodes'] : ['-passout', `pass:${pass}`];
  const key = [...NEW_KEY, ...protect, '-keyout', `${name}.key`];
  openssl('req', '-new', ...key, '-out', `${name}.csr`, '-subj', `/CN=${name}`);
  const sign = ['-CA', `${ca}.crt`, '-CAkey', `${ca}.key`, '-CAcreateserial', '-days', '2'];
  openssl('x509', '-req', '-in', `${name}.csr`, ...sign, '-out', `${name}.crt`);
}

if (!skip) {
  authority('ca');
  authority('stranger-ca');
  certificate('server', 'ca');
  certificate('client', 'ca');
  certificate('locked', 'ca', 'open sesame');
  certificate('stranger', 'stranger-ca');
}

const of = (name: string, more: Partial<TlsOptions> = {}): TlsOptions => ({
  certFile: file(`${name}.crt`),
  keyFile: file(`${name}.key`),
  caFile: file('ca.crt'),
  ...more,
});

const transport = new TcpTransport();

/** Starts a server that sends everything back. */
async function echo(options: TlsOptions) {
  const accepted: Connection[] = [];
  const listener = await transport.listen({ host: '127.0.0.1', port: 0, tls: options }, (c) => {
    accepted.push(c);
    c.handler = {
      onData: (buf, start, end) => void c.write(Buffer.from(buf.subarray(start, end)), 0, end - start),
      onEnd: () => c.end(),
      onDrain() {},
      onClose() {},
    };
  });
  return { listener, accepted, port: Number(listener.address.split(':')[1]) };
}

/** The reply to `ping` for a client with these options, or `refused`. */
function ping(port: number, options: tls.ConnectionOptions): Promise<string> {
  return new Promise((resolve) => {
    const socket = tls.connect({ host: '127.0.0.1', port, checkServerIdentity: () => undefined, ...options });
    socket.on('error', () => resolve('refused'));
    socket.on('close', () => resolve('refused'));
    socket.on('data', (d) => {
      resolve(`${d} ${socket.getProtocol()} ${socket.getCipher().name}`);
      socket.destroy();
    });
    socket.write('ping');
  });
}

const ca = () => fs.readFileSync(file('ca.crt'));
const identity = (name: string) => ({
  ca: ca(),
  cert: fs.readFileSync(file(`${name}.crt`)),
  key: fs.readFileSync(file(`${name}.key`)),
});

test('client certificates are required, not asked for, or optional', { skip }, async () => {
  const outcome: Record<string, string> = {};
  for (const authClients of ['yes', 'no', 'optional'] as const) {
    const { listener, port } = await echo(of('server', { authClients }));
    const answers = [
      await ping(port, identity('client')),
      await ping(port, { ca: ca() }),
      await ping(port, { ...identity('stranger') }),
    ];
    outcome[authClients] = answers.map((a) => a.split(' ')[0]).join(' ');
    await listener.close();
  }
  assert.deepEqual(outcome, {
    yes: 'ping refused refused',
    no: 'ping ping ping',
    optional: 'ping ping refused',
  });
});

test('a connection counts from its first moment, also before its handshake', { skip }, async () => {
  let places = 2;
  const served = new Set<Connection>();
  const options = { host: '127.0.0.1', port: 0, tls: of('server'), room: () => places };
  const listener = await transport.listen(options, (c) => {
    served.add(c);
    c.handler = {
      onData: (buf, start, end) => void c.write(Buffer.from(buf.subarray(start, end)), 0, end - start),
      onEnd: () => c.end(),
      onDrain() {},
      onClose() {},
    };
  });
  const port = Number(listener.address.split(':')[1]);
  const silent = [1, 2].map(() => net.connect({ host: '127.0.0.1', port }));
  try {
    await Promise.all(silent.map((socket) => once(socket, 'connect')));
    assert.equal(await ping(port, identity('client')), 'refused');
    places = 3;
    for (let i = 0; i < 20; i++) assert.match(await ping(port, identity('client')), /^ping/);
    places = 1;
    for (const socket of silent) socket.destroy();
    await eventually(async () => assert.match(await ping(port, identity('client')), /^ping/));
  } finally {
    for (const socket of silent) socket.destroy();
    for (const connection of served) connection.destroy();
    await listener.close();
  }
});

test('CA certificates may be in a directory, and a key may have a passphrase', { skip }, async () => {
  const many = file('many');
  fs.mkdirSync(many);
  fs.copyFileSync(file('ca.crt'), path.join(many, 'ca.pem'));
  fs.copyFileSync(file('stranger-ca.crt'), path.join(many, 'other.pem'));
  fs.writeFileSync(path.join(many, 'README'), 'not a certificate');
  const tlsOptions = of('locked', { caFile: '', caDir: many, keyFilePass: 'open sesame' });
  const { listener, port } = await echo(tlsOptions);
  assert.match(await ping(port, identity('client')), /^ping/);
  assert.match(await ping(port, identity('stranger')), /^ping/);
  await listener.close();
});

test('only the configured protocols and ciphers are used', { skip }, async () => {
  const asked = { authClients: 'no', protocols: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES256-GCM-SHA384' } as const;
  const old = await echo(of('server', asked));
  assert.equal(await ping(old.port, { ca: ca() }), 'ping TLSv1.2 ECDHE-ECDSA-AES256-GCM-SHA384');
  assert.equal(await ping(old.port, { ca: ca(), minVersion: 'TLSv1.3' }), 'refused');
  await old.listener.close();
  const suites = {
    authClients: 'no',
    ciphersuites: 'TLS_CHACHA20_POLY1305_SHA256',
    preferServerCiphers: true,
  } as const;
  const both = await echo(of('server', suites));
  assert.equal(await ping(both.port, { ca: ca() }), 'ping TLSv1.3 TLS_CHACHA20_POLY1305_SHA256');
  assert.match(await ping(both.port, { ca: ca(), maxVersion: 'TLSv1.2' }), /^ping TLSv1.2/);
  await both.listener.close();
});

test('bad settings are refused with an error that says what is wrong', { skip }, async () => {
  const refused = async (options: TlsOptions, pattern: RegExp) => {
    const error = await transport.listen({ host: '127.0.0.1', port: 0, tls: options }, () => {}).catch((e) => e);
    assert.ok(error instanceof GrammeError && error.code === 'CONFIG', String(error));
    assert.match(error.message, pattern);
  };
  await refused(of('server', { certFile: file('nothing') }), /tls-cert-file .*nothing/);
  await refused(of('server', { certFile: '' }), /tls-cert-file/);
  await refused(of('server', { caFile: '' }), /without a CA/);
  await refused(of('server', { caFile: '', caDir: file('none') }), /tls-ca-cert-dir/);
  await refused(of('server', { protocols: 'SSLv3' }), /tls-protocols/);
  await refused(of('server', { ciphersuites: 'TLS-AES-256-GCM-SHA384' }), /tls-ciphersuites/);
  await refused(of('server', { keyFile: file('client.key') }), /settings are invalid/);
  await refused(of('locked', { keyFilePass: 'wrong' }), /settings are invalid/);
  const options = { host: '127.0.0.1', port: 1, timeoutMs: 100, tls: of('server', { certFile: file('nothing') }) };
  const error = await transport.connect(options).catch((e) => e);
  assert.ok(error instanceof GrammeError && error.code === 'CONFIG' && /nothing/.test(error.message));
});

test('an outgoing connection loses no early bytes, and checks the other end', { skip }, async () => {
  const listener = await transport.listen({ host: '127.0.0.1', port: 0, tls: of('server') }, (c) => {
    c.handler = { onData() {}, onEnd: () => c.end(), onDrain() {}, onClose() {} };
    c.write(Buffer.from('welcome'), 0, 7);
  });
  const port = Number(listener.address.split(':')[1]);
  for (let i = 0; i < 10; i++) {
    const c = await transport.connect({ host: '127.0.0.1', port, timeoutMs: DEADLINE_MS, tls: of('client') });
    const got = await new Promise<string>((resolve) => {
      c.handler = {
        onData: (buf, start, end) => resolve(buf.latin1Slice(start, end)),
        onEnd() {},
        onDrain() {},
        onClose: () => resolve('closed'),
      };
    });
    assert.equal(got, 'welcome');
    assert.equal(c.remote, `127.0.0.1:${port}`);
    c.destroy();
  }
  const wrong = of('client', { caFile: file('stranger-ca.crt') });
  await assert.rejects(
    transport.connect({ host: '127.0.0.1', port, timeoutMs: DEADLINE_MS, tls: wrong }),
    /certificate/,
  );
  await listener.close();
  // a server that never answers in TLS
  const plain = await transport.listen({ host: '127.0.0.1', port: 0 }, () => {});
  const silent = Number(plain.address.split(':')[1]);
  const dial = transport.connect({ host: '127.0.0.1', port: silent, timeoutMs: 100, tls: of('client') });
  await assert.rejects(dial, /no answer within 100 ms/);
  await plain.close();
});

test('a paused connection gets no bytes, and loses none, in either direction', { skip }, async (t) => {
  const sent = randomBytes(1024 * 1024);
  const receive = (c: Connection) =>
    new Promise<[Buffer, number]>((resolve) => {
      const chunks: Buffer[] = [];
      let [isPaused, inPauses] = [false, 0];
      const onData = (buf: Buffer, start: number, end: number) => {
        inPauses += Number(isPaused);
        if (chunks.push(Buffer.from(buf.subarray(start, end))) % 7 > 0) return;
        isPaused = true;
        c.pause();
        setImmediate(() => {
          isPaused = false;
          c.resume();
        });
      };
      c.handler = { onData, onEnd: () => resolve([Buffer.concat(chunks), inPauses]), onDrain() {}, onClose() {} };
      c.write(sent, 0, sent.length);
      c.halfClose();
    });
  let atServer!: Promise<[Buffer, number]>;
  const listener = await transport.listen({ host: '127.0.0.1', port: 0, tls: of('server') }, (c) => {
    atServer = receive(c);
  });
  t.after(() => listener.close());
  const port = Number(listener.address.split(':')[1]);
  const c = await transport.connect({ host: '127.0.0.1', port, timeoutMs: DEADLINE_MS, tls: of('client') });
  for (const [got, inPauses] of [await receive(c), await atServer])
    assert.deepEqual([got.equals(sent), inPauses], [true, 0]);
});

test('a connection decrypts into one buffer', { skip }, async (t) => {
  const { listener, accepted, port } = await echo(of('server'));
  t.after(() => listener.close());
  const c = await transport.connect({ host: '127.0.0.1', port, timeoutMs: DEADLINE_MS, tls: of('client') });
  t.after(() => c.destroy());
  const buffers: Buffer[] = [];
  c.handler = { onData: (buf) => void buffers.push(buf), onEnd() {}, onDrain() {}, onClose() {} };
  await eventually(() => assert.equal(accepted.length, 1));
  const { onData } = accepted[0].handler;
  accepted[0].handler.onData = (buf, start, end) => {
    buffers.push(buf);
    onData(buf, start, end);
  };
  for (const n of [2, 4, 6]) {
    c.write(Buffer.from('ping'), 0, 4);
    await eventually(() => assert.equal(buffers.length, n));
  }
  assert.equal(new Set(buffers.slice(2)).size, 1);
});

test('the bus over TLS carries frames, and refuses nodes without a certificate', { skip }, async () => {
  const opened: Bus[] = [];
  const make = async (i: number, options: TlsOptions | null) => {
    const id = `${i}`.repeat(40);
    const refusals: string[] = [];
    const got: string[] = [];
    let address = '';
    const bus = new Bus({
      transport,
      clock: systemClock,
      timers: systemTimers,
      random: systemRandom,
      log: new QuietLog(),
      hello: () => ({ nodeId: id, clusterId: '', generation: 1, bus: address, client: '' }),
      secret: 's',
      tls: options,
    });
    opened.push(bus);
    bus.start({
      ...IGNORE_BUS_EVENTS,
      onRefused: (_a, why) => void refusals.push(why),
      onFrame: (_l, kind, buf, start, end) => void got.push(`${kind} ${end - start} ${buf[start]} ${buf[end - 1]}`),
    });
    address = await bus.listen('127.0.0.1', 0);
    return { id, bus, refusals, got, address };
  };
  try {
    const a = await make(1, of('server', { authClients: 'no' }));
    const b = await make(2, of('client', { authClients: 'no' }));
    a.bus.dialer.want(b.address);
    b.bus.dialer.want(a.address);
    await eventually(() => assert.ok(a.bus.link(b.id) !== null && b.bus.link(a.id) !== null, 'a link'));
    const payload = Buffer.alloc(300_000, 7);
    const sizes = Array.from({ length: 600 }, (_, i) => (i % 100 === 0 ? 300_000 : 1 + i));
    for (const n of sizes) {
      assert.ok(a.bus.link(b.id)!.send(33, payload, 0, n));
      if (n % 7 === 0) await sleep(0);
    }
    await eventually(() => assert.ok(b.got.length === sizes.length, 'all frames'));
    assert.deepEqual(
      b.got,
      sizes.map((n) => `33 ${n} 7 7`),
    );
    await eventually(() => assert.ok(a.bus.link(b.id)!.pending() === 0, 'an empty queue'));
    const stranger = await make(3, of('stranger'));
    const plain = await make(4, null);
    stranger.bus.dialer.want(a.address);
    plain.bus.dialer.want(a.address);
    a.bus.dialer.want(plain.address);
    await eventually(() =>
      assert.ok(stranger.refusals.length > 1 && plain.refusals.length > 1 && a.refusals.length > 1, 'the refusals'),
    );
    assert.equal([...a.bus.links()].length, 1);
    a.bus.dialer.want(stranger.address);
    await eventually(() => assert.ok(a.bus.dialer.troubleWith(stranger.address) !== null, 'the trouble is known'));
    assert.match(a.bus.dialer.troubleWith(stranger.address)!, /^its certificate is not accepted here: /);
  } finally {
    await Promise.all(opened.map((bus) => bus.close()));
  }
});

scaledTest('a failed handshake is reported with its reason, and a probe of the port is not', { skip }, async (t) => {
  openssl(
    'x509',
    '-req',
    '-in',
    'client.csr',
    '-CA',
    'ca.crt',
    '-CAkey',
    'ca.key',
    ...validFor(-1),
    '-out',
    'expired.crt',
  );
  const expired = { ...identity('client'), cert: fs.readFileSync(file('expired.crt')) };
  const dial = (port: number, text: string) => once(net.connect(port, '127.0.0.1').end(text).resume(), 'close');
  for (const authClients of cases<'yes' | 'optional'>(['yes'], ['optional'])) {
    const reports: string[] = [];
    const onTlsFailure = (host: string, at: number, why: string) => reports.push(`${host}:${at} ${why}`);
    const options = {
      host: '127.0.0.1',
      port: 0,
      tls: of('server', { authClients, protocols: 'TLSv1.3' }),
      onTlsFailure,
    };
    const listener = await transport.listen(options, (connection) => connection.destroy());
    t.after(() => listener.close());
    const port = Number(listener.address.split(':')[1]);
    const attempts: [RegExp, () => Promise<unknown>][] = [
      [/its certificate has expired$/, () => ping(port, expired)],
      [/no authority in tls-ca-cert-file has signed/, () => ping(port, identity('stranger'))],
      [/no version that tls-protocols allows/, () => ping(port, { ca: ca(), maxVersion: 'TLSv1.2' })],
      [/it does not speak TLS$/, () => dial(port, 'PING\r\n')],
    ];
    if (authClients === 'yes') attempts.push([/presented no certificate$/, () => ping(port, { ca: ca() })]);
    await dial(port, '');
    for (const [reason, attempt] of attempts) {
      await attempt();
      await eventually(() => assert.equal(reports.length, 1));
      assert.ok(reports[0].startsWith(`${listener.address} `), reports[0]);
      assert.match(reports.pop()!, reason);
    }
  }
});

const OPTIONAL = () => of('server', { allowsPlain: true });
const setTls = ({ bus }: BusNode, options: TlsOptions | null) => bus.renewTls(options, false)();
const usesTls = ({ bus }: BusNode) => [...bus.linksByNode.values()].map(({ source }) => source.isTls);

/** Starts two nodes, of which the first dials the second. */
async function twoNodes(t: TestContext, ...settings: (TlsOptions | null)[]): Promise<BusNode[]> {
  const ports = { transport, clock: systemClock, timers: systemTimers, random: systemRandom };
  const ends = await Promise.all(settings.map((options, i) => new BusNode(i + 1, { ...ports, tls: options }).listen()));
  t.after(() => Promise.all(ends.map(({ bus }) => bus.close())));
  ends[0].bus.dialer.want(ends[1].address);
  return ends;
}

scaledTest('TLS goes on and off on a link that carries messages, whichever end begins', { skip }, async (t) => {
  for (const first of cases([0], [1])) {
    const ends = await twoNodes(t, null, null);
    await eventually(() => assert.ok(areLinked(ends[0], ends[1]), 'a link'));
    const sent: string[] = [];
    const isEncrypted = (is: boolean) => {
      // The large messages fill the sockets, so that the old connection still has unsent bytes at the switch.
      const text = String(sent.length).padEnd(sent.length % 4 === 0 ? 400_000 : 0);
      sent.push(text);
      for (const i of [0, 1]) send(ends[i].bus.link(ends[1 - i].id), text);
      assert.deepEqual(ends.flatMap(usesTls), [is, is]);
    };
    for (const [options, isTls] of [
      [OPTIONAL(), true],
      [of('server'), true],
      [OPTIONAL(), true],
      [null, false],
    ] as const) {
      for (const node of [ends[first], ends[1 - first]]) setTls(node, options);
      await eventually(() => isEncrypted(isTls));
    }
    assert.doesNotMatch(JSON.stringify(ends[1].log.lines), /TLS handshake/);
    for (const [i, { events }] of ends.entries()) {
      await eventually(() => assert.equal(events.length, sent.length + 1));
      assert.ok(
        sent.every((text, n) => events[n + 1] === `${2 - i}: 16 ${text}`),
        'all messages in their order',
      );
    }
  }
});

scaledTest(
  'a node with optional TLS falls back to plain text, and a node that requires TLS never does',
  {
    skip,
  },
  async (t) => {
    for (const changed of cases([0], [1])) {
      const ends = await twoNodes(t, ...[0, 1].map((i) => (i === changed ? OPTIONAL() : null)));
      const [node, other] = [ends[changed], ends[1 - changed]];
      await eventually(() => assert.ok(areLinked(node, other), 'a link'));
      assert.deepEqual(node.bus.renewals.outdated(), { oldSecret: [], plain: [other.address], stuck: [] });
      setTls(node, of('server'));
      const { bytesIn, bytesOut } = node.bus.stats;
      const refusals = ends[0].refusals.length;
      await eventually(() => assert.ok(ends[0].refusals.length >= refusals + 2, 'further attempts'));
      assert.deepEqual(node.events, [`up ${2 - changed}`, `down ${2 - changed}`]);
      assert.deepEqual([node.bus.stats.bytesIn, node.bus.stats.bytesOut], [bytesIn, bytesOut]);
      assert.match(
        JSON.stringify(ends[1].log.lines),
        changed === 0 ? /it speaks TLS/ : /failed: it does not speak TLS/,
      );
    }
  },
);
