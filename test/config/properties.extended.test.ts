import { randomBytes } from 'node:crypto'
import * as fc from 'fast-check'
import { afterAll, describe, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { KAIROS_TABLE } from '../../src/config/kairos/kairos.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { ConfigError, printableConfig } from '../../src/config.ts'
import { encodeToken, makeToken } from '../../src/core/base/token.ts'
import { EDGEVPN, makeFiles, read } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const SECRET = encodeToken(makeToken(new Uint8Array(randomBytes(32)), 3, 'shop-12', null))
const KEYS = [...musterKeys().map((key) => `muster.${key}`), ...KAIROS_TABLE.map(({ key }) => key)]
/** No substring of a secret with this length may appear in any output. */
const PIECE = 16

/** Returns all output from reading this configuration. Rethrows anything that is not a ConfigError. */
function outputOf(text: string): string {
  const file = files.write('any.yaml', text)
  try {
    const config = read([file])
    return printableConfig(config) + JSON.stringify(config)
  } catch (error) {
    if (error instanceof ConfigError) return error.message + JSON.stringify(error.faults)
    throw error
  }
}

function expectNoPiece(output: string, secret: string): void {
  for (let at = 0; at + PIECE <= secret.length; at += 1) {
    const piece = secret.slice(at, at + PIECE)
    if (output.includes(piece)) throw new Error(`${piece} is a piece of the secret in: ${output}`)
  }
}

const scalar = fc.oneof(
  fc.constantFrom<unknown>(
    SECRET,
    EDGEVPN,
    'etcd',
    'none',
    '10.86.0.0/16',
    'auto',
    true,
    false,
    null,
    0,
    1,
    3,
  ),
  fc.string(),
  fc.integer(),
  fc.double(),
)
const value = fc.oneof(
  scalar,
  fc.array(scalar, { maxLength: 3 }),
  fc.dictionary(fc.string(), scalar, { maxKeys: 3 }),
)

/** An arbitrary document that has mostly known keys. */
const document = fc
  .array(fc.tuple(fc.oneof(fc.constantFrom(...KEYS), fc.string(), fc.constant(`muster.${SECRET}`)), value), {
    maxLength: 8,
  })
  .map((entries) => {
    const root: Record<string, unknown> = { muster: {} }
    for (const [path, what] of entries) {
      const names = path.split('.')
      let map = root
      for (const name of names.slice(0, -1)) {
        const inner = map[name]
        const next = typeof inner === 'object' && inner !== null && !Array.isArray(inner) ? { ...inner } : {}
        map[name] = next
        map = next
      }
      map[names.at(-1) ?? ''] = what
    }
    return root
  })

describe('reading a configuration file', () => {
  it('either succeeds or throws a ConfigError if the file contains random text', async () => {
    await fc.assert(fc.property(fc.string({ unit: 'binary', maxLength: 200 }), (text) => void outputOf(text)))
  })

  it('reveals no network token and throws nothing but ConfigError if the file is a random mix of YAML fragments and tokens', async () => {
    const piece = fc.constantFrom(
      ...[
        '#cloud-config\n',
        'muster:',
        'p2p:',
        ' ',
        '\n',
        '\n  ',
        '- ',
        '[',
        ']',
        '{',
        '}',
        ': ',
        ', ',
        '&a ',
        '*a',
        '"',
        "'",
      ],
      ...[
        '|',
        '>',
        '!!int ',
        '%YAML 1.1\n',
        '---\n',
        '<<: ',
        '? ',
        '\t',
        'token',
        'vpn',
        'kind',
        'network_token',
        SECRET,
        EDGEVPN,
      ],
    )
    await fc.assert(
      fc.property(fc.array(piece, { maxLength: 20 }), (pieces) => {
        const output = outputOf(pieces.join(''))
        expectNoPiece(output, SECRET)
        expectNoPiece(output, EDGEVPN)
      }),
      { numRuns: 1_000 },
    )
  })

  it('reveals no part of a network token in its output, whichever YAML key or value contains the token', async () => {
    await fc.assert(
      fc.property(document, fc.boolean(), (data, isCloud) => {
        const output = outputOf((isCloud ? '#cloud-config\n' : '') + stringify(data))
        expectNoPiece(output, SECRET)
        expectNoPiece(output, EDGEVPN)
      }),
      { numRuns: 1_000 },
    )
  })

  it('reveals no part of a network token in its output if a random section of the file was deleted', async () => {
    const whole = `#cloud-config\nmuster:\n  token: ${SECRET}\n  distribution: {kind: etcd}\np2p: {network_token: "${EDGEVPN}"}\n`
    await fc.assert(
      fc.property(fc.nat({ max: whole.length }), fc.nat({ max: 40 }), (from, length) => {
        const output = outputOf(whole.slice(0, from) + whole.slice(from + length))
        expectNoPiece(output, SECRET)
        expectNoPiece(output, EDGEVPN)
      }),
      { numRuns: 500 },
    )
  })
})

describe('a randomly generated configuration with a token for three machines', () => {
  it('either fails with a ConfigError, or yields settings with `expect` equal to 3 and `max_nodes` of at least 3', async () => {
    await fc.assert(
      fc.property(document, (data) => {
        const block = typeof data.muster === 'object' ? data.muster : {}
        const text = stringify({ muster: { ...block, token: SECRET, distribution: { kind: 'none' } } })
        try {
          const { settings, listen } = read([files.write('passing.yaml', text)])
          expect(settings.expect).toBe(3)
          expect(settings.cluster.maxNodes).toBeGreaterThanOrEqual(3)
          expect(listen.length).toBeGreaterThan(0)
        } catch (error) {
          if (!(error instanceof ConfigError)) throw error
        }
      }),
    )
  })
})
