// @isolation simulated
/** `CONFIG REWRITE` followed by a restart changes no setting and no user, wherever they were declared. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { CommandTable } from '../commands/core/table.ts';
import { COMMANDS } from '../commands/index.ts';
import { Config, parseConfigText } from '../config/config.ts';
import { DIRECTIVES } from '../config/directives.ts';
import { scaled, scaledTest, test } from '../sim/effort.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { Users } from './users.ts';

const table = new CommandTable(COMMANDS);

/** The lines of everything that a start reads, in the order in which it reads them. */
interface Sources {
  /** The image's defaults. */
  defaults?: string[];
  file: string[];
  /** The file that `include other.conf` names. */
  included?: string[];
  commandLine?: string[];
}

function start({ defaults = [], file, included = [], commandLine = [] }: Sources) {
  const parse = (lines: string[]) => parseConfigText(lines.join('\n'), (name) => [[name, included.join('\n')]]);
  const config = new Config([
    ...parse(defaults),
    ...parse(file),
    ...parse(commandLine).map((setting) => ({ ...setting, isArgument: true })),
  ]);
  return { config, users: new Users(config, table, new QuietLog()) };
}

type Started = ReturnType<typeof start>;

/** Returns the server after the restart. */
function assertSurvives(sources: Sources, change: (server: Started) => void = () => {}): Started {
  const before = start(sources);
  change(before);
  const text = before.config.rewrite(sources.file.join('\n'));
  const after = start({ ...sources, file: text.split('\n') });
  assert.deepEqual(after.config.match(['*']), before.config.match(['*']), text);
  // An included file cannot be rewritten, so a deleted user of it comes back, disabled and without rights.
  for (const name of after.config.includedUsers) {
    if (before.users.get(name) !== undefined) continue;
    assert.match(after.users.get(name)!.describe(), /^off \S+ (resetchannels|&\*) -@all$/, text);
    after.users.remove(name);
  }
  assert.deepEqual(after.users.lines(), before.users.lines(), text);
  return after;
}

const INCLUDE = 'include other.conf';

test('the default user of an included file can still log in', () => {
  const included = ['user default on nopass ~* &* +@all', 'user app on >secret ~app:* +@read'];
  assert.ok(assertSurvives({ file: [INCLUDE], included }).users.default.isOpen);
});

test('the only user of an included file stays locked out after its deletion', () => {
  assertSurvives({ file: [INCLUDE], included: ['user app on >leaked +@all'] }, ({ users }) => users.remove('app'));
});

test("a directive that is set back to its default overrides the image's", () => {
  assertSurvives({ defaults: ['protected-mode no'], file: [] }, ({ config }) =>
    config.set([['protected-mode', 'yes']]),
  );
});

test('what the command line declares is not declared twice', () => {
  assertSurvives({ file: [], commandLine: ['user app on >secret +get', 'majority-keys a*', 'linearizable-keys g g:'] });
});

const VALUES = [
  ...['', 'yes', 'no', '0', '1', '7', '100', '3mb', '25%', '60 1', 'a* b*', 'a* east', 'g g:', 'h h: i:', 'KEA'],
  ...['allkeys-lru', 'allchannels', 'always', 'warning', 'pubsub 1mb 1kb 5', 'p\xe4ss', 'a "b" #c', '\\', '50 99.9'],
];
const quoted = (value: string) => JSON.stringify(value);
/** `aclfile` excludes users in the configuration, and `cluster-commands no` excludes `cluster-enabled yes`. */
const NAMES = DIRECTIVES.map(({ name }) => name).filter((name) => !['aclfile', 'cluster-commands'].includes(name));
/** These add up over several lines, concern users, or have another default in the image. */
const SPECIAL = DIRECTIVES.filter(({ name, merge }) => merge || /^(requirepass|acl-pubsub|protected-mode)/.test(name));

const IMAGE_DEFAULTS = ['bind * -::*', 'dir /data', 'protected-mode no', 'shortest-doubles yes'];

const validValues = new Map<string, string[]>();

function valuesOf(name: string): string[] {
  const isValid = (value: string) => {
    try {
      return new Config([{ name, values: [value], where: 'test' }]).warnings.length === 0;
    } catch {
      return false;
    }
  };
  const { initial } = DIRECTIVES.find((directive) => directive.name === name)!;
  if (!validValues.has(name)) validValues.set(name, [initial, ...VALUES.filter(isValid)]);
  return validValues.get(name)!;
}

/** In this order, any selection of them is valid for any user. */
const RULES = ['on', 'off', 'nopass', '>secret', '%R~a', '~*', 'resetchannels', '&*', '+@all', '-get', '(+get ~x)'];
const rules = fc.oneof(
  fc.constant(['on', 'nopass', '~*', '&*', '+@all']),
  fc.subarray(RULES).map((words) => ['resetkeys', '~a"b', ...words]),
);
const userName = fc.constantFrom('default', 'ann', 'b\xfcb');
const userLines = fc
  .uniqueArray(fc.tuple(userName, rules), { selector: ([name]) => name, maxLength: 2 })
  .map((users) => users.map(([name, words]) => ['user', ...[name, ...words].map(quoted)].join(' ')));

/** Few directives take part in one case, so that the sources and the changes meet in them. */
const history = fc
  .tuple(fc.constantFrom(...NAMES), fc.constantFrom(...NAMES), fc.constantFrom(...SPECIAL.map(({ name }) => name)))
  .chain((names) => {
    const pair = fc
      .constantFrom(...names)
      .chain((name) => fc.tuple(fc.constant(name), fc.constantFrom(...valuesOf(name))));
    const pairs = fc.array(pair, { maxLength: 3 });
    const lines = pairs.map((all) => all.map(([name, value]) => `${name} ${quoted(value)}`));
    const withUsers = fc.tuple(lines, userLines).map((both) => both.flat());
    return fc.record({
      sources: fc.record({
        defaults: fc.subarray(IMAGE_DEFAULTS),
        file: withUsers.chain((own) => fc.shuffledSubarray([...own, INCLUDE], { minLength: own.length + 1 })),
        included: withUsers,
      }),
      settings: pairs,
      userChanges: fc.array(fc.tuple(userName, fc.option(rules)), { maxLength: 3 }),
    });
  });

scaledTest('a rewrite and a restart change no setting and no user', async () => {
  await fc.assert(
    fc.property(history, ({ sources, settings, userChanges }) => {
      assertSurvives(sources, ({ config, users }) => {
        for (const setting of settings) config.set([setting]);
        for (const [name, words] of userChanges) {
          if (words !== null) users.change(name, words);
          else if (name !== 'default') users.remove(name);
        }
      });
    }),
    { numRuns: scaled(100, 1500) },
  );
});
