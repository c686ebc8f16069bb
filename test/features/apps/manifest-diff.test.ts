import { expect, it } from 'vitest'
import {
  diffManifests,
  discardedValuesLines,
  type HiddenValues,
} from '../../../src/features/apps/cli/manifest-diff.ts'

const manifest = (spec: unknown, apiVersion = 'example.com/v1'): string =>
  `# A test object\n${JSON.stringify({ apiVersion, kind: 'Till', metadata: { name: 'till' }, spec })}\n`
const diffOf = (from: unknown, to: unknown, hidden: HiddenValues = 'secrets'): string[] =>
  diffManifests(manifest(from), manifest(to), hidden)
    .slice(1)
    .map((line) => line.trim())
const [A, B] = [{ name: 'a' }, { name: 'b' }]

it.for<[string, unknown, unknown, string[]]>([
  ['an added empty object', { a: 1 }, { a: 1, ingress: [{}] }, ['+ spec.ingress.0: {}']],
  ['a removed empty object', { a: 1, emptyDir: {} }, { a: 1 }, ['- spec.emptyDir: {}']],
  ['a number that becomes a string', 80, '80', ['- spec: 80', '+ spec: "80"']],
  ['a dotted key that becomes nested', { 'a.b': 1 }, { a: { b: 1 } }, ['- spec.a.b: 1', '+ spec.a.b: 1']],
  ['reordered items', [A, B], [B, A], ['- spec.(order): ["a","b"]', '+ spec.(order): ["b","a"]']],
  ['an inserted item alone', [B], [A, B], ['+ spec.a.name: a']],
  ['a repeated line', 'a\nb', 'a\nb\na', ['+ spec: a']],
  ['reordered lines', 'deny\nallow', 'allow\ndeny', ['- spec: deny', '+ spec: deny']],
  [
    'only the changed line numbers of a text with a password',
    'password=a\nport=1\nhost=a\nuser=a',
    'password=a\nport=2\nmode=2\nhost=a',
    ['~ spec: [secret] (lines -2, +2..3, -4)'],
  ],
  [
    'only the line numbers of an added text with a password',
    { a: 1 },
    { a: 1, b: 'password=a\nport=1' },
    ['+ spec.b: [secret] (lines +1..2)'],
  ],
  [
    'no line of a text that no longer mentions a secret',
    '# tokens\nshop: a',
    'shop: b',
    ['~ spec: [secret] (lines -1..2, +1)'],
  ],
  ['no line number for a secret of one line', { token: 'a' }, { token: 'b' }, ['~ spec.token: [secret]']],
  [
    'a text with words that only resemble a mention',
    '# author: Anna\nproxy_pass a',
    '# author: Anna\nproxy_pass b',
    ['- spec: proxy_pass a', '+ spec: proxy_pass b'],
  ],
])('--diff shows %s', ([, from, to, expected]) => {
  expect(diffOf(from, to)).toEqual(expected)
})

it.for<[unknown]>([
  ['# Format: username=password\nadmin=first\ntill=hunter2\n'],
  ['# API tokens\nshop: abc\nwarehouse: hunter2\n'],
  ['- name: DB_PASSWORD\n  value: hunter2'],
  ['value: hunter2\nkey: DB_PASS'],
  ['password: |\n  hunter2'],
  ['password: first\n  hunter2'],
  ['password: first\n\n  hunter2'],
  ['- name: API_KEY_2\n  value: hunter2'],
  ['port=1\nDB_PASS_OLD=hunter2'],
  ['api_keys:\n- hunter2'],
  ['ssid=shop\npsk=hunter2'],
  ['TOKEN="first\nhunter2"'],
  ['login --password \\\nhunter2'],
  ['<password>\r\nhunter2\r\n</password>'],
  ['-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----'],
  ['port=1\nurl=postgres://till:hunter2@db'],
  ['password =\nhunter2 and more'],
  ['password: |\n# a comment\n  hunter2'],
  ['# the admin password\n# for the till\nadmin=hunter2'],
  ['[credentials]\nanna=1\n\nbob=hunter2'],
  ['tokens:\n- id: 1\n- id: hunter2'],
  ['args:\n- --password\n- hunter2'],
  ['tokens = [\na=1\nb=hunter2\n]'],
  ['secret = """\na="1"\nb=hunter2\n"""'],
  ['cat > token <<EOF\na=1\n\nb=hunter2\nEOF'],
  ['user,password\nanna,1\nbob,hunter2'],
  ['user password\nanna 1\nbob hunter2'],
  ["INSERT INTO users (name, password)\nVALUES ('bob', 'hunter2');"],
  ['<name>db.password</name>\n<value>hunter2</value>'],
  ['<key>Password</key>\n<string>hunter2</string>'],
  ['Authorization: hunter2'],
  ['-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4\n\nhunter2==\n-----END RSA PRIVATE KEY-----'],
  [[A, A, { name: 'DB_PASSWORD', value: 'hunter2' }]],
])('--diff reports a change of the secret in %j without showing it', ([from]) => {
  const text = diffOf(from, JSON.parse(JSON.stringify(from).replace('hunter2', 'hunter3'))).join('\n')
  expect(text).toContain('[secret]')
  expect(text).not.toContain('hunter')
})

it('--show-secrets prints the changed lines of a text with a password, and of a Secret', () => {
  expect(diffOf('password=a\nport=1', 'password=b\nport=1', 'none')).toEqual([
    '- spec: password=a',
    '+ spec: password=b',
  ])

  const secret = (pin: string) =>
    JSON.stringify({ apiVersion: 'v1', kind: 'Secret', metadata: { name: 'till' }, stringData: { pin } })
  expect(diffManifests(secret('1'), secret('2'), 'secrets')).toContain('  ~ stringData.pin: [secret]')
  expect(diffManifests(secret('1'), secret('2'), 'none')).toContain('  + stringData.pin: 2')
})

it('--diff tells objects apart that differ only in their API group', () => {
  const other = manifest(1, 'example.org/v1')
  expect(diffManifests(`${manifest(1)}---\n${other}`, other, 'secrets')).toEqual(['- Till till'])
})

it('an empty map in a Helm release’s values does not count as a discarded value', () => {
  expect(discardedValuesLines(['resources: {}'], ['replicas: 2'], 'secrets', true)).toEqual([])
})
