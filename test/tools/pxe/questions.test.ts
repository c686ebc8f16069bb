/** From a machine's question to the keys that answer it. The real terminal is in test/boot/install.test.ts. */
import { PassThrough } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { expect, it, vi } from 'vitest'
import { QuestionLine } from '../../../src/cli/terminal/question-line.ts'
import { type Question, Questions } from '../../../src/tools/pxe/questions.ts'

const FIRST = {
  card: '52:54:00:00:00:07',
  address: '192.0.2.87',
  boot: 'a',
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
  const questions = new Questions(({ text }, withdrawn, answer) => line.ask(text, withdrawn, answer))
  return {
    interrupt,
    print: (text: string) => line.above(() => output.write(`${text}\n`)),
    answerTo: (question: Question) => questions.answerTo(question, now),
    async type(keys: string, afterMs = 2_000) {
      now += afterMs
      questions.expire(now)
      input.write(keys)
      await setImmediate()
    },
    /** Of each row what is left after it was last erased. */
    screen: () => written.split(/\r*\n/).map((row) => stripVTControlCharacters(row.split('\r').at(-1) ?? '')),
  }
}

it('machines are asked about one after another, and progress scrolls above what is being typed', async () => {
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
  { text: 'Photos on sdb. Delete it?' },
  { boot: 'b' },
  { address: '192.0.2.66' },
  { card: SECOND.card },
])('a yes does not hold for a question with %j', async (other) => {
  const { answerTo, type } = laptop()
  answerTo(FIRST)
  await type('y\r')
  expect(answerTo({ ...FIRST, ...other })).toBe('wait')
})

it('keys that were meant for one machine do not answer for the next', async () => {
  const { answerTo, type, screen } = laptop()
  for (const question of [FIRST, SECOND]) answerTo(question)
  await type('y\ry\r')
  await type('y\r', 300)
  expect([FIRST, SECOND].map(answerTo)).toEqual(['yes', 'wait'])
  expect(screen()).toContain('This question is new: read it, and answer again.')
})

it('the question of a machine that was switched off goes, with half its answer', async () => {
  const { answerTo, type, screen } = laptop()
  answerTo(FIRST)
  await type('y', 30_000)
  answerTo(SECOND)
  await type('', 30_000)
  expect(screen()).toEqual([`${SECOND.text} [y/N] `])
  await type('\r')
  expect(answerTo(SECOND)).toBe('no')
})

it('other words are no answer, Ctrl-C ends the verb, and Ctrl-D is a no', async () => {
  const { answerTo, type, interrupt } = laptop()
  answerTo(FIRST)
  await type('yy\r')
  await type('\x03')
  expect(interrupt).toHaveBeenCalledOnce()
  expect(answerTo(FIRST)).toBe('wait')
  await type('\x04')
  expect(answerTo(FIRST)).toBe('no')
})

it('without a terminal a machine hears that nobody can be asked', () => {
  expect(new Questions(null).answerTo(FIRST, 0)).toBe('nobody')
})
