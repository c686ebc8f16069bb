import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { encodeToken, parseToken, pinToken } from '../../src/core/base/token.ts'
import { makeFiles } from '../config/config-files.ts'
import {
  PUBLIC_EDGEVPN_TOKEN,
  PUBLIC_TOKEN_FOR_ONE,
  PUBLIC_TOKEN_FOR_THREE,
} from '../config/public-tokens.ts'
import { run } from './run.ts'

const files = makeFiles()
afterAll(() => files.remove())

const REFUSAL = /cannot form a cluster.*muster token new --expect N --network NAME/s
const PACKAGE = ['--url', 'https://files.example/muster.deb', '--checksum', 'ab'.repeat(32)]
const configWith = (settings: string): string =>
  files.write('muster.yaml', `#cloud-config\nmuster: {${settings}}\n`)

describe.each([
  ['the example token for three machines', `token: ${PUBLIC_TOKEN_FOR_THREE}`],
  ['the example token for one machine', `token: ${PUBLIC_TOKEN_FOR_ONE}`],
  ['the token of the Kairos example', `token: ${PUBLIC_EDGEVPN_TOKEN}, expect: 3`],
])('%s', (_, settings) => {
  it.each([
    ['config check', (file: string) => ['config', 'check', file]],
    ['user-data', (file: string) => ['user-data', file, ...PACKAGE]],
  ])('is refused by `muster %s`', async (_, command) => {
    expect(await run(command(configWith(settings)))).toEqual({
      code: 2,
      stdout: '',
      stderr: expect.stringMatching(REFUSAL),
    })
  })

  it('is refused for a disk image', () => {
    expect(() => readDiskConfig(configWith(settings), true, {})).toThrow(/cannot form a cluster/)
  })

  it('can still be read by the commands for an existing cluster', async () => {
    const { code, stdout } = await run(['config', 'print', '--config', configWith(settings)])
    expect({ code, stdout }).toEqual({ code: 0, stdout: expect.stringContaining('public example') })
  })
})

it('a pinned example token causes only a warning, because it cannot form a cluster', async () => {
  const pinned = encodeToken(pinToken(parseToken(PUBLIC_TOKEN_FOR_THREE), 'ab'.repeat(32)))
  const { code, stderr } = await run(['user-data', configWith(`token: ${pinned}`), ...PACKAGE])
  expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining('muster token rotate') })
})

it('no example contains a token', () => {
  // The key reference is generated from config/reference.yaml.
  const examples = ['README.md', 'compose.yaml', 'config', 'docs', '--exclude=configuration.md']
  const search = () =>
    execFileSync('grep', ['-rlE', '(muster1|b3Rw)[[:alnum:]]{40,}', ...examples], {
      cwd: join(import.meta.dirname, '../..'),
    })
  // grep exits with 1 if nothing matches.
  expect(search).toThrow(expect.objectContaining({ status: 1 }))
})
