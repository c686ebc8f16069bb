/**
 * Tests the installer's prompts, from a machine's question to the key presses. test/boot/install.test.ts uses a real
 * terminal.
 */
import { PassThrough } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { expect, it, vi } from 'vitest'
import { QuestionLine } from '../../../src/cli/terminal/question-line.ts'
import { InstallPrompts, type Question } from '../../../src/tools/pxe/questions.ts'

const FIRST = {
  card: '52:54:00:00:00:07',
  observedMac: null,
  address: '192.0.2.87',
  bootId: 'a',
  text: 'Windows on sda. Delete it?',
}
const SECOND = { ...FIRST, card: '52:54:00:00:00:08', text: 'Photos on sda. Delete it?' }

function laptop() {
  const [input, output] = [new PassThrough(), new PassThrough()]
  const interrupt = vi.fn()
  let [now, written] = [0, '']
  output.on('data', (bytes: Buffer) => {
    written += String(bytes)
  })
  const line = new QuestionLine({ input, output, isDumb: false, interrupt, now: () => now })
  const questions = new InstallPrompts(({ text }, withdrawn, answer) => line.ask(text, withdrawn, answer))
  return {
    interrupt,
    print: (text: string) => line.printAbove(() => output.write(`${text}\n`)),
    answerTo: (question: Question) => questions.answerTo(question, now),
    async type(keys: string, afterMs = 2_000) {
      now += afterMs
      questions.expire(now)
      input.write(keys)
      await setImmediate()
    },
    /** Returns each row's text since the row was last erased. */
    screen: () => written.split(/\r*\n/).map((row) => stripVTControlCharacters(row.split('\r').at(-1) ?? '')),
  }
}

it('the install server shows the disk erase prompts of several machines one at a time, below its progress output', async () => {
  const { answerTo, type, print, screen } = laptop()
  expect([FIRST, SECOND].map(answerTo)).toEqual(['wait', 'wait'])
  await type('y')
  print('40 %')
  await type('es\r')
  expect([FIRST, SECOND].map(answerTo)).toEqual(['yes', 'wait'])
  await type('\r')
  expect([FIRST, SECOND].map(answerTo)).toEqual(['yes', 'no'])
  expect(screen()).toEqual(['40 %', `${FIRST.text} [y/N] yes`, `${SECOND.text} [y/N] `, ''])
})

it.each([
  ['prompt text', { text: 'Photos on sdb. Delete it?' }],
  ['boot ID', { bootId: 'b' }],
  ['IP address', { address: '192.0.2.66' }],
  ['MAC address', { card: SECOND.card }],
])(
  'the install server does not apply the user’s "yes" for one disk erase request to a request with a different %s',
  async (_, other) => {
    const { answerTo, type } = laptop()
    answerTo(FIRST)
    await type('y\r')
    expect(answerTo({ ...FIRST, ...other })).toBe('wait')
  },
)

it('the install server ignores a "y" that the user typed before having time to read the next machine’s disk erase prompt', async () => {
  const { answerTo, type, screen } = laptop()
  for (const question of [FIRST, SECOND]) answerTo(question)
  await type('y\ry\r')
  await type('y\r', 300)
  expect([FIRST, SECOND].map(answerTo)).toEqual(['yes', 'wait'])
  expect(screen()).toContain('This question is new: read it, and answer again.')
})

it('the install server removes the disk erase prompt of a machine that has stopped responding, and discards any partly typed answer', async () => {
  const { answerTo, type, screen } = laptop()
  answerTo(FIRST)
  await type('y', 30_000)
  answerTo(SECOND)
  await type('', 30_000)
  expect(screen()).toEqual([`${SECOND.text} [y/N] `])
  await type('\r')
  expect(answerTo(SECOND)).toBe('no')
})

it('the install server’s disk erase prompt ignores invalid input, exits on Ctrl-C, and treats Ctrl-D as "no"', async () => {
  const { answerTo, type, interrupt } = laptop()
  answerTo(FIRST)
  await type('yy\r')
  await type('\x03')
  expect(interrupt).toHaveBeenCalledOnce()
  expect(answerTo(FIRST)).toBe('wait')
  await type('\x04')
  expect(answerTo(FIRST)).toBe('no')
})

it('`muster image serve` tells the installer that nobody can confirm a disk erase if the command runs without a terminal', () => {
  expect(new InstallPrompts(null).answerTo(FIRST, 0)).toBe('nobody')
})
