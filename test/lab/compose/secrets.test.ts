import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { describe, expect, it, onTestFinished } from 'vitest'
import { found, needleOfBytes, needleOfText, ProcessWatch } from '../../../lab/compose/secrets.ts'

describe('the test helper that searches for leaked secrets', () => {
  const key = randomBytes(32)
  const needles = [needleOfBytes('the key', key), needleOfText('the token', 'muster1Secret')]

  it.each(['hex', 'base64', 'base64url'] as const)('finds a key written as %s', (encoding) => {
    expect(found(needles, `a ${key.toString(encoding)} b`)).toEqual(['the key'])
    expect(found(needles, randomBytes(32).toString(encoding))).toEqual([])
  })

  it.each([1, 2, 3, 4])(
    'finds a key that starts at byte offset %i inside longer, base64-encoded data',
    (before) => {
      const whole = Buffer.concat([randomBytes(before), key, randomBytes(5)])
      expect(found(needles, whole.toString('base64'))).toEqual(['the key'])
    },
  )

  it('finds both a token and a key in one line', () => {
    const text = `token muster1Secret, key ${key.toString('hex').toUpperCase()}`
    expect(found(needles, text)).toEqual(['the key', 'the token'])
    expect(found(needles, 'muster1Other')).toEqual([])
  })

  it('collects the command lines and environment variables of running processes', async () => {
    const child = spawn('sleep', ['60.5'], { env: { ...process.env, MARK: 'of a test' } })
    onTestFinished(() => void child.kill())
    // /proc shows the child's command line and environment shortly after `spawn` returns. Assert only on the missing
    // strings, so that a failure does not print the environment of other processes.
    const missing = async () => {
      const seen = (await new ProcessWatch().texts()).join('\n')
      return ['sleep 60.5', 'MARK=of a test'].filter((text) => !seen.includes(text))
    }
    await expect.poll(missing).toEqual([])
  })
})
