/**
 * Compares muster's computation of k3s' settings with k3s itself, on generated arguments, variables and files.
 *
 * No cluster starts. Every case has an invalid setting, so k3s exits at once, and its error shows which value won.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { K3S_FLAGS, K3S_SHORT_FLAGS, K3S_VARIABLES } from '../../src/core/kubernetes/k3s-flags.ts'
import { type K3sSettings, k3sSettings } from '../../src/core/kubernetes/k3s-settings.ts'
import { runProgram } from '../../src/host/base/run-program.ts'
import { readDropIns } from '../../src/host/distribution/k3s/drop-ins.ts'
import { parseK3sConfigFile } from '../../src/host/distribution/k3s/parse-config-file.ts'
import { testDirectory } from '../directories.ts'
import { describeNeeds, testedK3s } from './tested-program.ts'

const CASES = testedK3s.has.includes('night') ? 600 : 60

async function runK3s(args: readonly string[], directory: string, variables: object = {}): Promise<string> {
  const env = { PATH: process.env.PATH ?? '', K3S_DATA_DIR: join(directory, 'data'), ...variables }
  const { stdout, stderr } = await runProgram(testedK3s.binary ?? '', args, {
    env,
    isEnvWhole: true,
    timeoutMs: 60_000,
  })
  return stdout + stderr
}

const pick = fc.constantFrom
const numbered = (prefix: string): fc.Arbitrary<string> => fc.nat(999).map((number) => `${prefix}${number}x`)
const range = fc.oneof(numbered('range'), pick('10.52.0.0/16'), numbered('10.52.0.0/16,range'))
const ports = numbered('ports')
const url = pick('https://127.0.0.1:1', '')

const withValue = (name: string, values: fc.Arbitrary<string>): fc.Arbitrary<string[]> =>
  values.chain((value) => pick([`--${name}=${value}`], [`-${name}=${value}`], [`--${name}`, value]))

/** k3s refuses both forms of one flag together, so a case uses either `server` or `s`. */
const argumentsFor = (server: string): fc.Arbitrary<string[]> =>
  fc
    .array(
      fc.oneof(
        { weight: 2, arbitrary: withValue('cluster-cidr', range) },
        { weight: 3, arbitrary: withValue('service-node-port-range', ports) },
        { weight: 2, arbitrary: withValue(server, url) },
        { weight: 2, arbitrary: withValue('disable-etcd', pick('true', 'false', '0', 'T')) },
        { weight: 2, arbitrary: pick(['--selinux'], ['--selinux', 'true'], ['--'], ['word'], ['--disable']) },
        { weight: 1, arbitrary: pick(['--selinux=yes'], ['---selinux'], ['--no-such-flag=1']) },
      ),
      { maxLength: 3 },
    )
    .map((groups) => groups.flat())

const line = (key: string, values: fc.Arbitrary<string>): fc.Arbitrary<string> =>
  fc
    .tuple(pick('', '+'), fc.array(values, { maxLength: 2 }), fc.boolean())
    .map(([suffix, items, isList]) =>
      isList || items.length !== 1
        ? `${key}${suffix}: [${items.map((item) => (item.includes(',') || item === '' ? `"${item}"` : item)).join(', ')}]\n`
        : `${key}${suffix}: ${items[0]}\n`,
    )

const fileFor = (server: string): fc.Arbitrary<string> =>
  fc
    .array(
      fc.oneof(
        line('cluster-cidr', range),
        line('service-node-port-range', ports),
        line('service-node-port-range', ports),
        line(server, url),
        line('disable-etcd', pick('yes', 'off', 'false', '1')),
        pick('no-such-key: 1\n', '# comment\n'),
      ),
      { maxLength: 3 },
    )
    .map((lines) => lines.join(''))

const generatedCase = pick('server', 's').chain((server) =>
  fc.record({
    args: argumentsFor(server),
    env: fc.record({ K3S_URL: url }, { requiredKeys: [] }),
    config: fileFor(server),
    dropIns: fc.dictionary(pick('10.yaml', '9.yml', 'B.YAML', 'a.yaml', '.b.yaml', 'c.txt'), fileFor(server)),
  }),
)

/** Returns the first error of `k3s server` with these settings, in the order of its checks. */
function expectedError(settings: K3sSettings): RegExp | string {
  const isFatal = settings.mistakes.some(({ kind }) => kind !== 'ends-flags' && kind !== 'flag-as-value')
  if (isFatal) return /flag provided but not defined|invalid boolean|needs an argument|bad flag syntax/
  if (settings.isOn('disable-etcd') && !settings.value('server'))
    return '--server is required with --disable-etcd'

  const invalidRange = settings.items('cluster-cidr').find((cidr) => cidr !== '10.52.0.0/16')
  if (invalidRange !== undefined) return `invalid cluster-cidr ${invalidRange}:`
  const portRange = settings.value('service-node-port-range')
  return portRange === null ? 'invalid cluster-dns address stop' : `invalid port range ${portRange}:`
}

describeNeeds(['real'], 'the real k3s', () => {
  it('uses the settings that muster computes', { timeout: CASES * 5_000 }, async () => {
    const root = testDirectory()
    const cases = await fc.sample(generatedCase, { numRuns: CASES })

    for (const [index, { args: ownerArgs, env, config, dropIns }] of cases.entries()) {
      const path = join(root, `config-${index}.yaml`)
      writeFileSync(path, config)
      mkdirSync(`${path}.d`)
      for (const [name, text] of Object.entries(dropIns)) writeFileSync(join(`${path}.d`, name), text)

      const args = [
        '--config',
        path,
        '--disable-agent',
        '--node-ip=192.0.2.1',
        '--cluster-dns=stop',
        ...ownerArgs,
      ]
      const files = [parseK3sConfigFile(path, config), ...readDropIns(path).files]
      const expected = expectedError(k3sSettings({ role: 'server', args, env, files }))

      const output = await runK3s(['server', ...args], root, env)
      expect(output, JSON.stringify({ ownerArgs, env, config, dropIns })).toMatch(expected)
    }
  })

  it.each(['server', 'agent'] as const)('has the %s flags that muster lists', async (role) => {
    const help = await runK3s([role, '--help'], testDirectory())
    const lines = help.split('\n').filter((text) => /^ {3}-/.test(text) && !text.includes('--help'))
    expect(lines.length).toBeGreaterThan(30)

    for (const text of lines) {
      const [, name = '', value, short, list] =
        /^ +--?([\w-]+)( \w+)?(?:, -(\w)(?: \w+)?)?( \[)?/.exec(text) ?? []
      const kind = list !== undefined ? 'list' : value !== undefined ? 'scalar' : 'switch'
      const variable = /\[\$(\w+)\]/.exec(text)?.[1]

      expect(K3S_FLAGS[role].get(name), name).toBe(kind)
      if (short !== undefined) expect(K3S_SHORT_FLAGS.get(short)).toBe(name)
      if (variable !== undefined) expect(K3S_VARIABLES.get(variable)).toBe(name)
    }
  })
})
