import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { parseChallenges } from '../../../../../src/host/os/images/registry/challenges.ts'

const read = (header: string): unknown[] =>
  parseChallenges(header).map(({ scheme, parameters }) => [scheme, Object.fromEntries(parameters)])

it.each([
  [
    'extracts the scheme and parameters from Gitea’s header',
    'Bearer realm="https://git.example.org/v2/token",service="container_registry",scope="*", Basic realm="Gitea Container Registry"',
    [
      ['bearer', { realm: 'https://git.example.org/v2/token', service: 'container_registry', scope: '*' }],
      ['basic', { realm: 'Gitea Container Registry' }],
    ],
  ],
  [
    'extracts the scheme and parameters from Forgejo’s header',
    'Bearer realm="https://git.example.org/v2/token", Basic',
    [
      ['bearer', { realm: 'https://git.example.org/v2/token' }],
      ['basic', {}],
    ],
  ],
  [
    'extracts the scheme and parameters from the challenge of Docker Hub, GitLab, GHCR and Quay',
    'Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:shop/os:pull"',
    [
      [
        'bearer',
        {
          realm: 'https://auth.docker.io/token',
          service: 'registry.docker.io',
          scope: 'repository:shop/os:pull',
        },
      ],
    ],
  ],
  [
    'extracts the scheme and parameters from Amazon ECR’s header',
    'Basic realm="https://123456789012.dkr.ecr.eu-central-1.amazonaws.com/",service="ecr.amazonaws.com"',
    [
      [
        'basic',
        {
          realm: 'https://123456789012.dkr.ecr.eu-central-1.amazonaws.com/',
          service: 'ecr.amazonaws.com',
        },
      ],
    ],
  ],
  [
    'extracts the scheme and parameters from Nexus’ header',
    'BASIC realm="Sonatype Nexus"',
    [['basic', { realm: 'Sonatype Nexus' }]],
  ],
  [
    'reads a challenge even if another challenge in the header has a base64 token instead of parameters',
    'Negotiate YII+/==, Basic realm = lab',
    [
      ['negotiate', {}],
      ['basic', { realm: 'lab' }],
    ],
  ],
  [
    'extracts the scheme and parameters from a challenge with unquoted values',
    'Bearer realm=https://a.example/token?a=b',
    [['bearer', { realm: 'https://a.example/token?a=b' }]],
  ],
  ['finds no challenge in an empty header', '', []],
  ['finds no challenge in parameters without a scheme', 'realm="https://a.example/token"', []],
  [
    'extracts the scheme and parameters from two challenges with unparsable text between them',
    'Basic realm="a", @@ ?, realm="lost", Bearer realm="b"',
    [
      ['basic', { realm: 'a' }],
      ['bearer', { realm: 'b' }],
    ],
  ],
])('the WWW-Authenticate parser %s', (_, header, challenges) => {
  expect(read(header)).toEqual(challenges)
})

const token = fc.stringMatching(/^[A-Za-z][A-Za-z0-9_.!-]{0,8}$/)
const value = fc.oneof(token, fc.string())
const challenge = fc.record({
  scheme: token,
  parameters: fc.uniqueArray(fc.tuple(token, value), { selector: ([name]) => name.toLowerCase() }),
})
const quoted = (text: string): string => `"${text.replaceAll(/["\\]/g, '\\$&')}"`

it('the WWW-Authenticate parser reads any RFC 9110 challenge list, with arbitrary quoted strings', async () => {
  await fc.assert(
    fc.property(fc.array(challenge), fc.constantFrom(',', ', ', ' ,, '), (challenges, comma) => {
      const header = challenges
        .map(({ scheme, parameters }) => {
          const written = parameters.map(([name, raw]) => `${name}=${quoted(raw)}`)
          return [scheme, written.join(comma)].join(' ')
        })
        .join(comma)
      expect(parseChallenges(header)).toEqual(
        challenges.map(({ scheme, parameters }) => ({
          scheme: scheme.toLowerCase(),
          parameters: new Map(parameters.map(([name, raw]) => [name.toLowerCase(), raw])),
        })),
      )
    }),
  )
})

it('the WWW-Authenticate parser never throws on arbitrary text, and parses long repetitive headers within 500 ms of CPU time', async () => {
  await fc.assert(fc.property(fc.string(), (text) => void parseChallenges(text)))
  const began = process.threadCpuUsage()
  for (const piece of ['"\\', 'a ', 'a = ', '"', ',', '\\']) parseChallenges(piece.repeat(8_000))
  expect(process.threadCpuUsage(began).user / 1_000).toBeLessThan(500)
})
