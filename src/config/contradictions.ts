/**
 * Finds directives that defeat their own purpose, or refer to something that the configuration lacks. They cause only a
 * warning at the start, because a proxy or a change in several steps can be a good reason for them.
 * `connection/user-contradictions.ts` does the same for the rules of users.
 */
import { isIp, isLoopback, parseAddress } from '../base/address.ts';
import { hasPeers, isInCluster, listensOnlyOnLoopback } from './cluster-directives.ts';
import type { Config } from './config.ts';
import { busTls, siteTls } from './tls-options.ts';
import { EVENT_CLASSES } from './value-forms.ts';

/** The directives that describe how a port speaks TLS. */
const OF_TLS = `tls-cert-file tls-key-file tls-key-file-pass tls-ca-cert-file tls-ca-cert-dir tls-protocols tls-ciphers
  tls-ciphersuites tls-prefer-server-ciphers tls-auto-reload-interval`.split(/\s+/);
/** The directives that only a node with a cluster bus reads. */
const OF_PEERS = `cluster-secret cluster-new-secret cluster-n cluster-r cluster-w cluster-host cluster-weight
  cluster-announce-bus-port cluster-founders tls-cluster`.split(/\s+/);

/** Each directive of the list has no effect while the directive that follows the list is empty or 0. */
const NEEDS: readonly (readonly [names: readonly string[], other: string])[] = [
  [['sentinel-master-name', 'sentinel-tls', 'sentinel-login', 'sentinel-announce-port'], 'sentinel-port'],
  [['cluster-announce-tls-port'], 'tls-port'],
  [['unixsocketperm'], 'unixsocket'],
  [['maxmemory-policy'], 'maxmemory'],
  [['metrics-bind'], 'metrics-port'],
  [['site-port', 'site-announce'], 'site-seeds'],
];

/** A condition, and the warning that it causes. */
type Rule = readonly [applies: boolean, warning: string];

/** Returns one warning for each contradiction. A warning begins with the name of the directive. */
export function contradictions(config: Config): string[] {
  return [inPlainText, withoutTls, withoutOther, atOdds]
    .flatMap((rulesFor) => rulesFor(config))
    .filter(([applies]) => applies)
    .map(([, warning]) => warning);
}

const has = (config: Config, name: string) => !['', '0'].includes(config.get(name));
const hasTlsSentinel = (config: Config) => has(config, 'sentinel-port') && config.bool('sentinel-tls');

/** Returns the rule for directives that are all without effect for one reason. Its warning names those that are set. */
function withoutEffect(config: Config, names: readonly string[], applies: boolean, why: string): Rule {
  const changed = names.filter((name) => !config.isDefault(name));
  const verb = changed.length > 1 ? 'have' : 'has';
  return [applies && changed.length > 0, `${changed.join(', ')} ${verb} no effect, because ${why}`];
}

/** Returns the rules for ports that stay in plain text although clients are meant to use TLS. */
function inPlainText(config: Config): Rule[] {
  const isTlsOnly = has(config, 'tls-port') && !has(config, 'port');
  return [
    [
      has(config, 'tls-port') && !config.isGiven('port'),
      `port is not set, so clients can avoid TLS at port ${config.get('port')}. Set port 0, or set the port to keep it open`,
    ],
    [
      isTlsOnly && has(config, 'sentinel-port') && !hasTlsSentinel(config),
      'sentinel-tls is no, so sentinel-port takes passwords in plain text, although the port for data needs TLS. Remove sentinel-tls',
    ],
    [
      isTlsOnly && isInCluster(config) && busTls(config) === null,
      'tls-cluster is no, so keys travel between nodes in plain text, although clients need TLS. Turn tls-cluster on',
    ],
    [
      isTlsOnly && has(config, 'site-seeds') && siteTls(config) === null,
      'tls-replication is no, so keys travel between sites in plain text, although clients need TLS. Turn tls-replication on',
    ],
  ];
}

/** Returns the rules for directives that need a port with TLS. */
function withoutTls(config: Config): Rule[] {
  const hasTlsClients = has(config, 'tls-port') || hasTlsSentinel(config);
  const hasTlsPeers =
    (hasPeers(config) && busTls(config) !== null) || (has(config, 'site-seeds') && siteTls(config) !== null);
  return [
    withoutEffect(config, OF_TLS, !hasTlsClients && !hasTlsPeers, 'no port speaks TLS. Set tls-port or tls-cluster'),
    withoutEffect(
      config,
      ['tls-replication'],
      !hasTlsClients && !hasPeers(config),
      'site-seeds is not set. For clients, set tls-port',
    ),
    [
      config.get('tls-auth-clients-user') !== 'off' && (!hasTlsClients || config.get('tls-auth-clients') === 'no'),
      'tls-auth-clients-user logs nobody in, because no client is asked for a certificate. It needs tls-port and tls-auth-clients',
    ],
    [
      hasTlsSentinel(config) && !has(config, 'tls-port'),
      'sentinel-tls relies on tls-port, which is not set. Set tls-port, or remove sentinel-tls',
    ],
  ];
}

/** Returns the rules for directives that need another directive. */
function withoutOther(config: Config): Rule[] {
  return [
    ...NEEDS.map(([names, other]) =>
      withoutEffect(config, names, !has(config, other), `${other} is not set. Set ${other}, or remove what needs it`),
    ),
    withoutEffect(
      config,
      OF_PEERS,
      !hasPeers(config),
      'this server is not in a cluster. Set cluster-seeds, or set cluster-port to found a cluster',
    ),
    [
      config.get('cluster-preferred-endpoint-type') === 'hostname' && !has(config, 'cluster-announce-hostname'),
      'cluster-preferred-endpoint-type asks for a host name, but there is none. Set cluster-announce-hostname',
    ],
  ];
}

/** Returns true if the letters of `notify-keyspace-events` select both a class of events and a kind of channel. */
function publishesEvents(letters: string): boolean {
  const hasClass = [...`A${EVENT_CLASSES}nocm`].some((letter) => letters.includes(letter));
  return (hasClass && /[KE]/.test(letters)) || (/[Ah]/.test(letters) && /[STIV]/.test(letters));
}

/** Returns true if the node listens only on loopback, although a seed is the IP address of another machine. */
function isHiddenFromSeeds(config: Config): boolean {
  const hosts = config.list('cluster-seeds').map((seed) => parseAddress(seed)?.host ?? '');
  return (
    hosts.some((host) => isIp(host) && !isLoopback(host)) &&
    listensOnlyOnLoopback(config) &&
    !has(config, 'cluster-announce-ip')
  );
}

/** Returns the rules for values that cancel each other. */
function atOdds(config: Config): Rule[] {
  const exceeds = (name: string, limit: string): Rule => [
    !config.isDefault(name) && config.num(name) > config.num(limit),
    `${name} is higher than ${limit}, which is the effective limit. Raise ${limit}, or lower ${name}`,
  ];
  const events = config.get('notify-keyspace-events');
  return [
    ...(hasPeers(config) ? [exceeds('cluster-r', 'cluster-n'), exceeds('cluster-w', 'cluster-n')] : []),
    exceeds('proto-max-bulk-len', 'client-query-buffer-limit'),
    withoutEffect(
      config,
      ['min-replicas-to-write'],
      !has(config, 'min-replicas-max-lag'),
      'min-replicas-max-lag is 0. Remove one of the two',
    ),
    withoutEffect(
      config,
      ['latency-tracking-info-percentiles'],
      !config.bool('latency-tracking') && has(config, 'latency-tracking-info-percentiles'),
      'latency-tracking is no. Remove one of the two',
    ),
    [
      events !== '' && !publishesEvents(events),
      'notify-keyspace-events publishes nothing. It needs K or E for the channels, and a class of events such as A',
    ],
    [
      isHiddenFromSeeds(config),
      "bind has only loopback addresses, so the machines in cluster-seeds can't reach this node. Add an address that they can reach",
    ],
  ];
}
