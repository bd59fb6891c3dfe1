// @isolation simulated @quick
/** Rules and what follows from them: told again they make the same user, whatever they were. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { denialOf } from '../commands/core/acl-check.ts';
import { CommandTable } from '../commands/core/table.ts';
import { COMMANDS } from '../commands/index.ts';
import { Config, parseConfigText } from '../config/config.ts';
import type { Log } from '../ports/log.ts';
import { Argv } from '../resp/argv.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { CATEGORIES } from './acl-rules.ts';
import { Users } from './users.ts';

const quietLog = new QuietLog();
const table = new CommandTable(COMMANDS);

function usersOf(text = '', aclFile = '', log: Log = quietLog): Users {
  const config = new Config(parseConfigText(Buffer.from(text).latin1Slice(), () => []));
  config.aclFile = { read: () => aclFile, write: async () => {} };
  return new Users(config, table, log);
}

function warningsOf(text: string, aclFile = ''): string {
  const warnings: string[] = [];
  const warn = (fields: object, message: string) => void warnings.push(`${message} ${JSON.stringify(fields)}`);
  usersOf(text, aclFile, { debug() {}, info() {}, warn, error: warn });
  return warnings.join('\n');
}

function may(users: Users, name: string, line: string): boolean {
  const argv = Argv.from(line.split(' '));
  return denialOf(users.get(name)!, table.resolve(argv)!, argv, table) === null;
}

const words = (line: string) => line.split(' ').slice(2);

const names = table.all.map((command) => command.fullName);
const rule = fc.oneof(
  fc.constantFrom(
    '+@all',
    '-@all',
    '~*',
    'resetkeys',
    '&*',
    'resetchannels',
    'on',
    'off',
    'nopass',
    'resetpass',
    'reset',
  ),
  fc.tuple(fc.constantFrom('+', '-'), fc.constantFrom(...names)).map((pair) => pair.join('')),
  fc.tuple(fc.constantFrom('+@', '-@'), fc.constantFrom(...CATEGORIES)).map((pair) => pair.join('')),
  fc
    .tuple(fc.constantFrom('~', '%R~', '%W~', '%RW~', '&'), fc.constantFrom('a', '*', 'a*', '[b-d]?', '"\\'))
    .map((pair) => pair.join('')),
  fc.constantFrom('+select|0', '+select|1', '+debug|object', '>secret', '>other'),
);

test('what is told of a user makes the same user', async () => {
  await fc.assert(
    fc.property(fc.array(rule, { maxLength: 12 }), fc.array(rule, { maxLength: 6 }), (own, inside) => {
      const users = usersOf();
      // one that makes no sense behind others changes nothing
      const set = (...rules: string[]) => {
        try {
          users.change('u', rules);
        } catch {}
      };
      set();
      for (const each of own) set(each);
      set(`(${inside.join(' ')})`);
      users.change('again', words(users.lines()[1]));
      const [again, , u] = users.lines();
      assert.deepEqual(words(again), words(u));
      const sent = users.decode(users.get('u')!.encode());
      for (const command of table.all) {
        const argv = Argv.from(command.fullName.split('|').concat('0', '1'));
        const expected = denialOf(users.get('u')!, command, argv, table)?.reason;
        assert.equal(denialOf(users.get('again')!, command, argv, table)?.reason, expected, command.fullName);
        assert.equal(denialOf(sent, command, argv, table)?.reason, expected, `${command.fullName}, elsewhere`);
      }
    }),
    { numRuns: 60 },
  );
});

test('a user who gets both rights to `*` beside other patterns can be sent and stored', () => {
  for (const rules of ['%R~* ~app:* %W~*', '%RW~* ~app:*', '~app:* %W~* %R~* %R~b']) {
    const users = usersOf();
    users.change('u', ['on', '+@all', ...rules.split(' ')]);
    users.change('again', words(users.lines()[1]));
    assert.ok(may(users, 'again', 'getset other 1'), rules);
    assert.equal(users.decode(users.get('u')!.encode()).selectors[0].readsAll, true, rules);
  }
});

test('users of the configuration, and how they are written', () => {
  const text = 'port 7\nuser app on >secret ~app:* (+get "~a\\"b)" +@all -@dangerous\nuser b on nopass\n';
  const users = usersOf(text);
  assert.ok(users.get('app')!.isPassword('secret'));
  assert.ok(!users.get('app')!.isPassword('Secret'));
  assert.ok(may(users, 'app', 'set app:1 v') && may(users, 'app', 'get a"b'));
  assert.ok(!may(users, 'app', 'set x v') && !may(users, 'app', 'flushall'));
  const config = new Config(parseConfigText(text, () => []));
  const first = new Users(config, table, quietLog);
  first.change('c', ['+get']);
  first.remove('b');
  const written = config.rewrite(text);
  assert.match(
    written,
    /^port 7\nuser app on sanitize-payload #2bb8\w+ .*\nuser c off sanitize-payload resetchannels -@all \+get\n$/,
  );
  assert.deepEqual(usersOf(written).lines(), first.lines());
});

test('names and passwords are bytes, and are not shown where something is wrong with them', () => {
  const users = usersOf('user jürgen on >geheim\xfc "+get" "~\\xc3\\xbc"');
  const name = Buffer.from('jürgen').latin1Slice();
  assert.ok(users.get(name)!.isPassword(Buffer.from('geheimü').latin1Slice()));
  assert.ok(may(users, name, `get ${Buffer.from('ü').latin1Slice()}`));
  const wrong = ['user a >secret +x', 'requirepass secret secret'];
  for (const text of wrong) assert.throws(() => usersOf(text), { message: /^configuration:1: '\w+ \.\.\.': / });
});

test('users of Redis whose rules name commands that are not here', () => {
  const users = usersOf('user replica on >secret +psync +replconf +ping\nuser app on >secret ~* +@all -migrate');
  assert.ok(may(users, 'replica', 'ping') && !may(users, 'replica', 'get k') && may(users, 'app', 'get k'));
  for (const command of ['psync', 'migrate', 'sync']) assert.equal(table.command(command), undefined);
});

test('a password of the default user that only requirepass has given is not written twice', () => {
  const config = new Config(parseConfigText('requirepass secret\n', () => []));
  const users = new Users(config, table, quietLog);
  assert.equal(config.rewrite('requirepass secret\n'), 'requirepass secret\n');
  users.change('default', ['-flushall']);
  const written = config.rewrite('requirepass secret\n');
  assert.match(written, /\nuser default on sanitize-payload #2bb8\w+ ~\* &\* \+@all -flushall\n$/);
  assert.ok(!may(usersOf(written), 'default', 'flushall'));
});

test('rules that defeat their purpose get a warning, in the configuration and in aclfile', () => {
  const CLOSED = 'user default off\n';
  for (const [lines, warning] of [
    ['user app on >secret', /^user app needs a password, but .* clients that do not log in/],
    [`${CLOSED}user app on >secret nopass`, /^user app accepts any password/],
    [`${CLOSED}user app on ~* +@all`, /^user app can't log in/],
    [`${CLOSED}user app on >secret -FLUSHALL +@all`, /^user app has the rule -flushall before \+@all/],
  ] as const)
    for (const said of [warningsOf(lines), warningsOf('aclfile users.acl', lines)]) {
      assert.match(said, warning);
      assert.doesNotMatch(said, /secret|\n/);
    }
  for (const lines of [
    'requirepass other\nuser app on >secret',
    'user default on nopass ~* +@all\nuser app on nopass >secret -@all +@all -flushall',
    'user app on nopass (-get +@all ~a:*)',
    `${CLOSED}user app off >secret nopass`,
    `${CLOSED}user app on resetpass`,
    `${CLOSED}user app on ~* +@all\ntls-auth-clients-user CN`,
  ])
    assert.equal(warningsOf(lines), '', lines);
});

test('what is wrong with declared users keeps the server from starting', () => {
  for (const [text, why] of [
    ['user a +nosuch', /Unknown command or category name in ACL/],
    ['user a\nuser a', /Duplicate user found/],
    ['user "a b" on', /can't be empty, or contain spaces/],
    ['user a (+get', /Unmatched parenthesis/],
    ['user a on\naclfile x', /only one may have them/],
  ] as const)
    assert.throws(() => usersOf(text), why);
  assert.throws(() => usersOf('aclfile x', 'usr a on'), /x:1 should start with user keyword/);
});

test('a file with anything wrong in it changes nothing, and tells no passwords', () => {
  let file = 'user a on nopass +@all ~*\n\nuser default on nopass +@all ~*\n';
  const config = new Config(parseConfigText('aclfile users.acl', () => []));
  config.aclFile = { read: () => file, write: async (text) => void (file = text) };
  const users = new Users(config, table, quietLog);
  const before = users.lines();
  assert.deepEqual(before.length, 2);
  file = 'user a on >secret #secret\nuser a off\nuser b +nosuch\nuser c (+get\n';
  const wrong = users.load()!;
  assert.match(wrong, /users.acl:1: The password hash must be/);
  assert.match(wrong, /Duplicate user 'a' found on line 2/);
  assert.match(wrong, /users.acl:3: Error in applying operation '\+nosuch'/);
  assert.match(wrong, /users.acl:4: Unmatched parenthesis/);
  assert.doesNotMatch(wrong, /secret/);
  assert.deepEqual(users.lines(), before);
  file = '';
  assert.equal(users.load(), null);
  assert.deepEqual(users.lines(), ['user default on nopass sanitize-payload ~* &* +@all']);
});

test('files may have comments, and rules about what only Redis or Valkey has', () => {
  const rules = '-@all alldbs +info +arcount +arget|x +cluster|migration +TS.GET +@timeseries -@array';
  const users = usersOf('aclfile x', `# the exporter\r\n  #user b on\r\nuser a on nopass ${rules}\r\n`);
  assert.deepEqual(users.lines(), [
    'user a on nopass sanitize-payload resetchannels -@all +info',
    'user default on nopass sanitize-payload ~* &* +@all',
  ]);
  assert.throws(() => usersOf('user a +@all -flushal'), /Unknown command/);
  assert.throws(() => usersOf('user a +@all db=1'), /can not be restricted to databases/);
});

test('a rule that names a command of the table takes effect', () => {
  const users = usersOf();
  for (const { fullName, id } of table.all) {
    users.change('a', ['reset', `+${fullName}`]);
    users.change('b', ['reset', '+@all', `-${fullName}`]);
    assert.deepEqual(
      ['a', 'b'].map((name) => users.get(name)!.selectors[0]['commands'][id]),
      [1, 0],
      fullName,
    );
  }
});

test('a file without the default user keeps the password of a cluster', () => {
  const users = usersOf('aclfile x', 'user a on');
  users.change('default', ['>secret']);
  assert.equal(users.load(true), null);
  assert.ok(!users.default.isOpen && users.default.isPassword('secret'));
});

test('odd names and patterns are read back as they were given, or are refused', () => {
  assert.ok(usersOf('aclfile x', 'user a on >voil\xc3\xa0').get('a')!.isPassword('voil\xc3\xa0'));
  assert.ok(usersOf('user "" on').get('')!.isOn);
  assert.throws(() => usersOf().change('a', ['(+get ~report(*))']), /can't end with/);
  assert.ok(may(usersOf('user a (+get ~report(*[)])'), 'a', 'get report(1)'));
});

test('DDEL needs the right to read, since its context shows the sums of a counter', () => {
  assert.ok(!may(usersOf('user a +@all %W~*'), 'a', 'ddel k'));
});

test('a start warns if a line of the default user overrides requirepass', () => {
  const line = 'user default on >old ~* &* +@all';
  assert.match(warningsOf(`${line}\nrequirepass new`), /requirepass has no effect/);
  assert.match(warningsOf('aclfile users.acl\nrequirepass new', line), /requirepass has no effect/);
  for (const text of [line, 'requirepass new', `${line}\nrequirepass old`]) assert.equal(warningsOf(text), '');
});

test('a mistyped command of JSON, Bloom or search is refused, but a file with it still loads', () => {
  const users = usersOf();
  for (const typo of ['-json.dell', '+BF.AD', '-ft.dropindx', '-ft.cursor|reed', '(~* -json.dell)']) {
    assert.throws(() => users.change('app', ['on', typo]), /Unknown command/, typo);
    assert.match(warningsOf(`user app on ${typo}`), /no command.*"app"/, typo);
    assert.match(warningsOf('aclfile users.acl', `user app on ${typo}`), /no command.*"app"/, typo);
    assert.equal(users.define('stored', `on ${typo}`), null);
    users.change('stored', ['+get']);
  }
  assert.equal(users.get('app'), undefined);
  const known = '-json.del -json.debug -bf.debug -ft.sugadd -ft._createifnx -ft.cursor|gc -_ft.debug -ts.add +psync';
  users.change('app', known.split(' '));
  assert.equal(warningsOf(`user app on nopass ${known}`), '');
});
