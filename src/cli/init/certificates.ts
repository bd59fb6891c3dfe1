/**
 * Makes a cluster's certificate authority, and issues the certificates of its nodes. The certificates have the key
 * usages and key identifiers of RFC 5280, on which strict clients such as Python 3.13 insist.
 */
import 'reflect-metadata';
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  X509Certificate as ParsedCertificate,
  randomBytes,
  webcrypto,
} from 'node:crypto';
import * as x509 from '@peculiar/x509';
import type { Host } from './hosts.ts';

const DAY_MS = 86_400_000;
const AUTHORITY_DAYS = 3650;
/** Apple's systems refuse a server's certificate that is valid for more than 825 days. */
const NODE_DAYS = 730;
/** A certificate is valid from this long before it is made, because the clock of a machine may be behind. */
const BACKDATED_MS = DAY_MS;
const MAX_COMMON_NAME_LENGTH = 64;
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };

/** A certificate and its private key, both as PEM. */
export interface Identity {
  readonly certificate: string;
  readonly key: string;
}

/** Returns a new private key as PEM. */
export function newKey(): string {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: ALGORITHM.namedCurve });
  return String(privateKey.export({ type: 'pkcs8', format: 'pem' }));
}

export const expiryOf = (certificate: string): Date => new Date(new ParsedCertificate(certificate).validTo);

/** Returns true if the certificate lacks the host's name or address. Throws if it is no certificate. */
export function isForAnother(certificate: string, { name, isAddress }: Host): boolean {
  const parsed = new ParsedCertificate(certificate);
  return (isAddress ? parsed.checkIP(name) : parsed.checkHost(name)) === undefined;
}

export function newAuthority(): Promise<Identity> {
  const usages = x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign;
  const extensions = [new x509.BasicConstraintsExtension(true, 0, true), new x509.KeyUsagesExtension(usages, true)];
  // The random name keeps the authorities of two clusters apart in a client that trusts both.
  return sign(`Gramme authority ${randomBytes(4).toString('hex')}`, newKey(), AUTHORITY_DAYS, extensions, null);
}

/** Returns why the authority can't issue certificates, or null if it can. */
export function flawOf({ certificate, key }: Identity): string | null {
  try {
    const [parsed, privateKey] = [new ParsedCertificate(certificate), createPrivateKey(key)];
    if (!parsed.checkPrivateKey(privateKey)) return 'the key does not belong to the certificate';
    if (!parsed.ca || privateKey.asymmetricKeyDetails?.namedCurve !== 'prime256v1')
      return 'gramme init has not made this authority';
  } catch (error) {
    return `one of the files is damaged or encrypted (${(error as Error).message})`;
  }
  return expiryOf(certificate).getTime() <= Date.now() ? 'the authority has expired' : null;
}

/** Returns the names and addresses for which a certificate is valid. Throws if it is no certificate. */
export function namesIn(certificate: string): string[] {
  const extension = new x509.X509Certificate(certificate).getExtension(x509.SubjectAlternativeNameExtension);
  return (extension?.names.items ?? []).filter(({ type }) => type === 'dns' || type === 'ip').map(({ value }) => value);
}

/**
 * Issues a certificate that a node can present both as a server and as a client of other nodes.
 * @param aliases the further names by which clients reach the node, such as that of a load balancer
 */
export function issue(authority: Identity, host: Host, aliases: readonly Host[], key: string): Promise<Identity> {
  const names = new Map([host, ...aliases].map(({ name, isAddress }) => [name, isAddress ? 'ip' : 'dns'] as const));
  const extensions = [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth, x509.ExtendedKeyUsage.clientAuth]),
    new x509.SubjectAlternativeNameExtension([...names].map(([value, type]) => ({ type, value }))),
  ];
  return sign(`Gramme node ${host.name}`.slice(0, MAX_COMMON_NAME_LENGTH), key, NODE_DAYS, extensions, authority);
}

/** @param issuer null if the certificate signs itself */
async function sign(name: string, key: string, days: number, own: x509.Extension[], issuer: Identity | null) {
  const publicKeyOf = (pem: string) => new x509.PublicKey(createPublicKey(pem).export({ type: 'spki', format: 'der' }));
  const issuersKey = issuer?.key ?? key;
  const pkcs8 = createPrivateKey(issuersKey).export({ type: 'pkcs8', format: 'der' });
  const subject = new x509.Name([{ CN: [name] }]);
  const latest = issuer === null ? Infinity : expiryOf(issuer.certificate).getTime();
  const made = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer === null ? subject : new x509.X509Certificate(issuer.certificate).subjectName,
    notBefore: new Date(Date.now() - BACKDATED_MS),
    notAfter: new Date(Math.min(Date.now() + days * DAY_MS, latest)),
    publicKey: publicKeyOf(key),
    signingKey: await webcrypto.subtle.importKey('pkcs8', pkcs8, ALGORITHM, false, ['sign']),
    signingAlgorithm: ALGORITHM,
    extensions: [
      ...own,
      await x509.SubjectKeyIdentifierExtension.create(publicKeyOf(key)),
      await x509.AuthorityKeyIdentifierExtension.create(publicKeyOf(issuersKey)),
    ],
  });
  return { certificate: `${made.toString('pem')}\n`, key };
}
