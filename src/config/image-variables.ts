/**
 * Applies the environment variables that configure a server in the container image. `REDIS_ARGS` is that of Redis
 * Stack's image, and `REDIS_PASSWORD` that of Bitnami's. The server reads them itself, so that they apply to any command
 * of a container and never appear on a command line.
 *
 * They apply only where the image has set `GRAMME_IMAGE`, because elsewhere `REDIS_PASSWORD` is the login of a client.
 */
import { GrammeError } from '../base/errors.ts';
import { type Arguments, asBytes, parseArguments, type Setting } from './config.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/** The variable that gives each secret, unless the configuration has a value for it. */
const SECRET_VARIABLES: Readonly<Record<string, string>> = {
  requirepass: 'REDIS_PASSWORD',
  'cluster-secret': 'GRAMME_CLUSTER_SECRET',
};

/** The other variables with which Bitnami's images close a server, each with a pattern for the values that do so. */
const UNREAD_VARIABLES: Readonly<Record<string, RegExp>> = {
  REDIS_PASSWORD_FILE: /./,
  REDIS_ACLFILE: /./,
  REDIS_EXTRA_FLAGS: /--(requirepass|aclfile|user)\b/i,
  VALKEY_PASSWORD: /./,
  VALKEY_PASSWORD_FILE: /./,
  VALKEY_ACLFILE: /./,
};

/** Returns the command line in `REDIS_ARGS`. As in Redis Stack's image, blanks divide it, and quotes have no meaning. */
export function imageArguments(env: Environment): Arguments {
  const { settings, ...rest } = parseArguments(env['REDIS_ARGS']?.match(/\S+/g) ?? []);
  return { ...rest, settings: settings.map((setting) => ({ ...setting, where: `REDIS_ARGS: ${setting.where}` })) };
}

const hasValue = (settings: readonly Setting[], name: string) =>
  Boolean(settings.findLast((setting) => setting.name === name)?.values[0]);

const areAlike = (a: Setting, b: Setting) => a.name === b.name && a.values.join(' ') === b.values.join(' ');

/** Throws if the server would be open to everybody, although a variable was meant to close it. */
function expectLogin(settings: readonly Setting[], env: Environment): void {
  const unread = Object.keys(UNREAD_VARIABLES).find((name) => UNREAD_VARIABLES[name].test(env[name] ?? ''));
  // The declaration of the default user overrides `requirepass`.
  const declared = settings.findLast(({ name, values }) => name === 'user' && values.join(' ').startsWith('default '));
  const rules = declared?.values.join(' ').toLowerCase().split(' ');
  const isOpen = rules ? isOpenUser(rules) : !['requirepass', 'aclfile'].some((name) => hasValue(settings, name));
  if (!isOpen || (unread === undefined && !env['REDIS_PASSWORD'])) return;
  const [variable, remedy] = rules
    ? [`${unread ?? 'REDIS_PASSWORD'} has no effect beside 'user default ... nopass'`, 'remove that declaration']
    : [`${unread} has no effect in this image`, 'set REDIS_PASSWORD, requirepass or aclfile'];
  throw new GrammeError('CONFIG', `${variable}, so the server would need no password: ${remedy}`);
}

function isOpenUser(rules: readonly string[]): boolean {
  const last = (kind: RegExp) => rules.findLast((rule) => kind.test(rule));
  return last(/^(on|off|reset)$/) === 'on' && last(/^(nopass|resetpass|reset|[>#].*)$/) === 'nopass';
}

/**
 * Returns the settings with those of the variables. `REDIS_ARGS` overrides the files, and the command line overrides
 * `REDIS_ARGS`. No variable replaces a secret that the files or the command line have.
 * @param given the settings of the files, followed by those of the command line
 * @param read returns the settings of a command line, with those of the files that it names
 */
export function withImageVariables(
  given: readonly Setting[],
  env: Environment,
  read: (args: Arguments) => Setting[],
): readonly Setting[] {
  if (!env['GRAMME_IMAGE']) return given;
  const [ofFiles, ofCommand] = [given.filter((one) => !one.isArgument), given.filter((one) => one.isArgument)];
  const extra = read(imageArguments(env));
  // A command may pass `$REDIS_ARGS` on itself, and a user must not be declared twice.
  const others = extra.filter((one) => !(one.name in SECRET_VARIABLES) && !ofCommand.some((x) => areAlike(x, one)));
  const secrets = Object.entries(SECRET_VARIABLES).flatMap(([name, variable]): Setting[] => {
    if (hasValue(given, name)) return [];
    if (hasValue(extra, name)) return extra.filter((one) => one.name === name);
    return env[variable] ? [{ name, values: [asBytes(name, env[variable])], where: variable }] : [];
  });
  const all = [...ofFiles, ...others, ...ofCommand, ...secrets.map((one) => ({ ...one, isVariable: true }))];
  expectLogin(all, env);
  return all;
}
