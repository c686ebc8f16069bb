import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { jsonText, sanitizeText } from '../../src/cli/terminal/sanitize.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { historyOfThree, node, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { run, Screen } from './run.ts'

const lab = useDaemon()

/** Control characters that a terminal would interpret, except for muster's own line feeds. */
const CONTROL_CHARACTERS = /(?!\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u
const hostile = fc.oneof(
  fc.string({ unit: 'binary' }),
  fc
    .array(
      fc.constantFrom(
        '\x1b',
        '[',
        ']',
        '31m',
        '2J',
        '\x9b',
        '\x07',
        '\u202e',
        '\u2028',
        '\r',
        '\n',
        'a',
        ';',
      ),
    )
    .map((parts) => parts.join('')),
)

function statusOf(text: string): StatusDocument {
  const ready = readyStatus()
  return {
    ...ready,
    self: { ...ready.self, name: text, address: text },
    cluster: { ...ready.cluster, network: text, leader: text, id: text },
    nodes: [node(0, { name: text, address: text }), node(1, { id: text, name: `${text}2` })],
    distribution: {
      kind: text,
      version: text,
      healthy: false,
      members: [{ name: text, voter: false, healthy: false }],
    },
    act: { kind: text, node: text, attempt: 3, ageMs: 1, by: null },
    waitingFor: [text],
    problems: [{ code: text, severity: 'error', since: text, message: text, hint: text }],
  }
}

describe('untrusted text from other machines', () => {
  it.each([
    ['without ANSI colour codes', '\x1b[31mred\x1b[0m', 'red'],
    ['without escape sequences that set the terminal title', '\x1b]0;title\x07name', 'name'],
    ['with spaces in place of line breaks and tabs', 'a\nb\r\tc', 'a b c'],
    ['without backspace, DEL and C1 control characters', 'ab\x08\x7f\u009b31m', 'ab'],
    ['without Unicode right-to-left overrides', 'evil\u202egpj.exe', 'evilgpj.exe'],
    ['with a space in place of a Unicode line separator', 'a\u2028b', 'a b'],
    ['with U+FFFD in place of an unpaired surrogate', '\ud800x', '\ufffdx'],
    ['with its umlauts, CJK characters and emoji intact', 'größer 名前 🙂', 'größer 名前 🙂'],
    ['with network tokens redacted', `token muster1${'z'.repeat(60)}.`, 'token [secret].'],
  ])('is printed %s', (_, text, expected) => {
    expect(sanitizeText(text)).toBe(expected)
  })

  it('is printed by the CLI without control characters, in both text and JSON output', async () => {
    await lab().start()
    const commands = [['status'], ['status', '--json'], ['history'], ['history', '--json'], ['adopt']]
    await fc.assert(
      fc.property(hostile, async (text) => {
        lab().daemon.current = statusOf(text)
        lab().daemon.history = () =>
          historyOfThree().map((entry) => ({ ...entry, cause: text, at: text, text }))
        lab().daemon.answer = { ok: text.length % 2 === 0, message: text, hint: null, later: false }
        for (const command of commands) {
          const screens = { stdout: new Screen(true), stderr: new Screen(true) }
          const env = { NO_COLOR: '1', MUSTER_SOCKET: lab().socket }
          const { stdout, stderr } = await run(command, { ...screens, env })
          expect(stdout + stderr, command.join(' ')).not.toMatch(CONTROL_CHARACTERS)
        }
      }),
      { numRuns: 100 },
    )
  })

  it('has its escape sequences removed, so that `muster status` prints only muster’s own colour codes', async () => {
    await lab().start()
    lab().daemon.current = statusOf('\x1b[5mblink\x1b[0m')
    const { stdout } = await run(['status', '--socket', lab().socket], { stdout: new Screen(true) })
    // biome-ignore lint/suspicious/noControlCharactersInRegex: the test searches for them
    const sequences = new Set(stdout.match(/\x1b[^m]*m?/g))
    expect([...sequences].sort()).toEqual(
      ['\x1b[1m', '\x1b[22m', '\x1b[2m', '\x1b[31m', '\x1b[32m', '\x1b[33m', '\x1b[39m'].sort(),
    )
  })
})

it('the CLI’s JSON output has no raw control characters, and still parses to the original value', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ stringUnit: 'binary' }), (value) => {
      const text = jsonText(value)
      expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)))
      expect(text).not.toMatch(CONTROL_CHARACTERS)
    }),
  )
})
