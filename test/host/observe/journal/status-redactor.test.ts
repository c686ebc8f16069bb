import { expect, it } from 'vitest'
import type { HostProblem } from '../../../../src/core/base/problem.ts'
import type { ObservedOsState } from '../../../../src/core/plan/os.ts'
import { encodingsOfText } from '../../../../src/host/observe/journal/known-secrets.ts'
import { StatusRedactor } from '../../../../src/host/observe/journal/status-redactor.ts'

const SECRET = 'correct-horse-battery'
const redactor = new StatusRedactor(encodingsOfText(SECRET))

it('secrets are redacted from program output in problem messages', () => {
  const problem: HostProblem = {
    code: 'k3s.hook-failed',
    severity: 'error',
    message: `a command in muster.distribution.hooks.before failed (mount -o pass=${SECRET} //nas/x): --token abcdef.0123456789abcdef`,
    hint: 'correct the command in this machine’s configuration; muster keeps trying',
  }
  expect(redactor.observedState({ ready: false, problems: [problem] })).toEqual({
    ready: false,
    problems: [
      {
        ...problem,
        message:
          'a command in muster.distribution.hooks.before failed (mount -o pass=[secret] //nas/x): --token [secret]',
      },
    ],
  })
})

it('secrets are redacted from health check output and rollback reasons', () => {
  const facts: ObservedOsState = {
    engine: 'exec',
    booted: { slot: 'a', digest: null, version: '2.0' },
    staged: null,
    isReversible: false,
    fetched: null,
    isInWindow: true,
    drained: null,
    armed: null,
    armedVersion: null,
    trial: null,
    isOrdered: false,
    isLeaving: false,
    trialForMs: 0,
    failedCheck: `curl -u admin:${SECRET} exited with code 22`,
    fallback: { attempt: 3, reason: `unhealthy: ${SECRET}` },
    problem: null,
  }
  expect(redactor.observedOsState(facts)).toEqual({
    ...facts,
    failedCheck: 'curl -u admin:[secret] exited with code 22',
    fallback: { attempt: 3, reason: 'unhealthy: [secret]' },
  })
})

it('a secret in a problem’s message is redacted even if the start or end of the secret was cut off', () => {
  const cut = (message: string): string | undefined =>
    redactor.problems([{ code: 'k3s.hook-failed', severity: 'error', message, hint: '' }])[0]?.message
  expect(cut('failed: curl -u admin:correct-hor')).toMatch(/^failed: curl -u admin:\[secret\]/)
  expect(cut('rse-battery is refused')).toMatch(/\[secret\] is refused$/)
})

const shown = (text: string) =>
  redactor.problems([{ code: 'token.refused', severity: 'error', message: text, hint: text }])[0]

it.each([
  '`muster token pin` prints the current token: write it into the configuration',
  'once all servers have the new token: see `muster rollout status`',
  'make a new token: `muster token new`',
])(
  'secret redaction does not mistake the ordinary word after "token:" for a secret in the hint %j',
  (text) => {
    expect(shown(text)).toMatchObject({ hint: text, message: expect.stringContaining('token: [secret] ') })
  },
)

it.each([
  [`use the token: ${SECRET} here`, 'use the token: [secret] here'],
  ['use the token: x7Kq9z here', 'use the token: [secret] here'],
  ['use the token: "hunter" here', 'use the token: [secret] here'],
  ['use the token: hunter', 'use the token: [secret]'],
  ['run it with --password=hunter again', 'run it with --password=[secret] again'],
  ['check https://me:hunter@example.org/k3s', 'check https://me:[secret]@example.org/k3s'],
])('secret redaction replaces the token or password with "[secret]" in the hint `%s`', (text, hint) => {
  expect(shown(text)?.hint).toBe(hint)
})
