/** Compares muster's reading of generated environment files with that of systemd and the install script. */
import { join } from 'node:path'
import { execa } from 'execa'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { PROXY_SETTINGS_SCRIPT } from '../../src/config/user-data/proxy-settings-script.ts'
import { readMachineEnvironment } from '../../src/host/base/environment/machine-environment.ts'
import { parseAsSystemd } from '../../src/host/base/environment/systemd-syntax.ts'
import { goOutboundVariables } from '../../src/host/base/outbound/proxies.ts'
import { putFile, testDirectory } from '../directories.ts'
import { TEST_SEED } from '../options.ts'

const NAMES = ['https_proxy', 'HTTPS_PROXY', 'http_proxy', 'no_proxy', 'NO_PROXY', 'ftp_proxy', 'OTHER']
const PROXIES = ['http://proxy:3128', 'proxy:8080', 'http://anna:4711#Rose@proxy:1', 'http://a:pa$s@proxy:2']
const OTHER_VALUES = [
  '',
  'a.lan,b.lan',
  'a.lan,\\\nb.lan',
  '$NO_PROXY',
  'http://$USER:$(pw)@proxy:4',
  'http://shop\\\\anna:p@proxy:3',
]
const QUOTES = [
  ['', ''],
  ['"', '"'],
  ["'", "'"],
  ['"', ''],
]

/** Like people, the generator writes most parts in the plain way. */
const usually = (plain: string, ...others: string[]) =>
  fc.oneof({ arbitrary: fc.constant(plain), weight: 3 }, fc.constantFrom(...others))

const assignment = fc
  .record({
    prefix: usually('', 'export ', '  ', '# ', '; '),
    name: fc.constantFrom(...NAMES),
    equals: usually('=', ' = ', '= ', ': '),
    quotes: fc.constantFrom(...QUOTES),
    value: fc.constantFrom(...PROXIES, ...OTHER_VALUES),
    suffix: usually('', ' ', '  # head office', '\n', '\n# a comment'),
  })
  .map(({ prefix, name, equals, quotes: [open, close], value, suffix }) =>
    [prefix, name, equals, open, value, close, suffix, '\n'].join(''),
  )

const file = fc
  .tuple(fc.array(assignment, { minLength: 1, maxLength: 4 }), usually('\n', '\r\n'))
  .map(([lines, ending]) => lines.join('').replaceAll('\n', ending))

const generate = (numRuns: number) => fc.sample(file, { seed: TEST_SEED, numRuns })
const usedOf = (variables: object) =>
  Object.fromEntries(Object.entries(variables).filter(([name]) => NAMES.includes(name)))

it('parses environment files exactly as the real systemd does', {
  tags: ['python3', 'systemd'],
}, async () => {
  const directory = testDirectory()
  const texts = await generate(400)
  const paths = texts.map((text, index) => putFile(join(directory, `${index}`), text))

  const { stdout } = await execa('python3', [join(import.meta.dirname, 'read-environment.py'), ...paths])

  for (const [index, real] of JSON.parse(stdout).entries()) {
    const text = texts[index] ?? ''
    expect(usedOf(Object.fromEntries(parseAsSystemd(text))), JSON.stringify(text)).toEqual(usedOf(real))
  }
})

it('the install script chooses the same proxies and exemptions as muster', async () => {
  const texts = await generate(300)
  for (let index = 0; index < texts.length; index += 2) {
    const root = testDirectory()
    const pair = [texts[index] ?? '', index % 4 === 0 ? '' : (texts[index + 1] ?? '')]
    const paths = ['etc/environment', 'etc/default/muster'].map((path, i) =>
      putFile(join(root, path), pair[i] ?? ''),
    )
    const { stdout } = await execa('perl', ['-e', PROXY_SETTINGS_SCRIPT, ...paths])
    const ofScript = Object.fromEntries(stdout.split('\0').map((entry) => entry.split(/=(.*)/s, 2)))
    expect(goOutboundVariables(ofScript), JSON.stringify(pair)).toEqual(
      goOutboundVariables(readMachineEnvironment({}, root).outbound),
    )
  }
})
